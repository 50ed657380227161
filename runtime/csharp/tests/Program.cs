// Runs each public method of the classes named *Tests. A test framework would need a package feed.
//
//     Tests PATH_OF_HEADCOUNT [FILTER]
//     mono Tests.dll PATH_OF_HEADCOUNT [FILTER]

global using Headcount;
global using static Assertions;
using System.Globalization;
using System.Reflection;

// Numbers must not be sent with a decimal comma.
var culture = new CultureInfo("") { NumberFormat = { NumberDecimalSeparator = ",", NumberGroupSeparator = "." } };
CultureInfo.DefaultThreadCurrentCulture = culture;

// Like a game, it allocates. Mono's collector interrupts the system calls of all threads.
new Thread(() =>
{
    for (; ; Thread.Sleep(200))
    {
        GC.KeepAlive(new byte[1000]);
        GC.Collect(0);
    }
}) { IsBackground = true }.Start();

var tests = typeof(Fixture).Assembly.GetTypes()
    .Where(type => type.Name.EndsWith("Tests"))
    .SelectMany(type => type.GetMethods(BindingFlags.Public | BindingFlags.Static))
    .Where(test => $"{test.DeclaringType}.{test.Name}".Contains(args.ElementAtOrDefault(1) ?? ""))
    .ToArray();
var failed = 0;
foreach (var test in tests)
{
    using var fixture = new Fixture(args[0]);
    try
    {
        test.Invoke(null, [fixture]);
        Console.WriteLine($"ok  {test.Name}");
    }
    catch (TargetInvocationException error)
    {
        failed++;
        Console.WriteLine($"FAILED  {test.Name}: {error.InnerException}");
        foreach (var reported in fixture.Errors.TakeLast(10))
            Console.WriteLine($"   reported: {reported.Message}");
    }
}
Console.WriteLine($"test result: {(failed == 0 ? "ok" : "FAILED")}. {tests.Length - failed} passed; {failed} failed");
return failed == 0 && tests.Length > 0 ? 0 : 1;
