#if NET
using System.Collections.Concurrent;
using System.Diagnostics;

// The examples are programs for .NET 8, which `build` puts beside this one.
static class ExampleTests
{
    public static void TheLobbyAndTheServerPlayOneMatch(Fixture test)
    {
        var node = test.Node();
        var server = Start(test, "OneMatch", node);
        var lobby = Start(test, "Lobby", node);
        var lines = new ConcurrentQueue<string>();
        lobby.OutputDataReceived += (_, line) => lines.Enqueue(line.Data ?? "");
        lobby.BeginOutputReadLine();
        void Expect(string start, string? request = null) => test.Until(() =>
        {
            if (request != null)
                lobby.StandardInput.WriteLine(request);
            return lines.Any(line => line.StartsWith(start));
        }, start);

        lobby.StandardInput.WriteLine("login ann\nlogin bob\nqueue ann bob");
        Expect("ann: lobby+match, cat: offline", "friends ann cat");
        Expect("party: Matched");
        Expect($"bob: Matched server-{server.Id}.internal");
        Expect("bob: Finished");
        test.Until(() => server.HasExited);
        Expect("1. ann 3", "top");
        lobby.StandardInput.WriteLine("queue ann bob\nlogout bob");
        Expect("party: Cancelled");
        Expect("bob: offline, ann: lobby", "friends bob ann");
    }

    private static Process Start(Fixture test, string name, Node node) => test.Start(
        new ProcessStartInfo(Path.Join(AppContext.BaseDirectory, $"../../{name}/release/{name}"), node.Address)
        {
            RedirectStandardInput = true,
            RedirectStandardOutput = true,
        });
}
#endif
