using System.Diagnostics;
using System.Net;
using System.Net.Sockets;
using System.Runtime.CompilerServices;
using System.Text.RegularExpressions;

/// <summary>One test's nodes and clients. Waiting polls all the clients.</summary>
sealed class Fixture(string program) : IDisposable
{
    public static readonly TimeSpan Timeout = TimeSpan.FromSeconds(60);

    private readonly List<Process> processes = [];
    private readonly List<HeadcountClient> clients = [];
    private readonly DirectoryInfo folder = Directory.CreateDirectory(Path.Join(Path.GetTempPath(), Path.GetRandomFileName()));

    public List<HeadcountException> Errors { get; } = [];

    /// <summary>Starts a node with settings such as <c>RESP_PASSWORD=secret</c>.</summary>
    public Node Node(params string[] settings)
    {
        var start = new ProcessStartInfo(program, $"node --leave-at-eof --name n{processes.Count} --listen 127.0.0.1:0")
        {
            UseShellExecute = false,
            RedirectStandardInput = true, // so that the node ends if the tests are killed
            RedirectStandardOutput = true,
            RedirectStandardError = true,
        };
        foreach (var name in start.Environment.Keys.Where(name => name.StartsWith("HEADCOUNT_")).ToArray())
            start.Environment.Remove(name);
        string[] all = ["RESP_LISTEN=127.0.0.1:0", "RESP_MODE=local", "CLIENT_GRACE=5m", "DETECTION_TIME=6s", .. settings];
        foreach (var setting in all.Select(it => it.Split('=')))
            start.Environment[$"HEADCOUNT_{setting[0]}"] = setting[1];
        var process = Start(start);
        var log = process.StandardError.ReadToEndAsync();
        var ready = Wait(process.StandardOutput.ReadLineAsync()) ?? throw new Exception(Wait(log));
        string Address(string prefix) => Regex.Match(ready, prefix + @"(127\.0\.0\.1:\d+)").Groups[1].Value;
        return new Node(process, Address("resp="), Address(""));
    }

    /// <summary>Starts a process that ends with the test.</summary>
    public Process Start(ProcessStartInfo start)
    {
        processes.Add(Process.Start(start)!);
        return processes[^1];
    }

    /// <summary>A client that leaves no node only because the machine is loaded.</summary>
    public HeadcountClient Client(params Node[] nodes) => Client(new() { NodeTimeout = Timeout }, nodes);

    public HeadcountClient Client(ClientOptions options, params Node[] nodes) =>
        Client(options, nodes.Select(node => node.Address));

    public HeadcountClient Client(ClientOptions options, IEnumerable<string> addresses)
    {
        var client = new HeadcountClient(addresses, options);
        client.Error += Errors.Add;
        clients.Add(client);
        return client;
    }

    public static Socket Listen()
    {
        var listener = new Socket(AddressFamily.InterNetwork, SocketType.Stream, ProtocolType.Tcp);
        listener.Bind(new IPEndPoint(IPAddress.Loopback, 0));
        listener.Listen(100);
        return listener;
    }

    public string WriteFile(string text)
    {
        var path = Path.Join(folder.FullName, Path.GetRandomFileName());
        File.WriteAllText(path, text);
        return path;
    }

    public void Until(Func<bool> condition, [CallerArgumentExpression(nameof(condition))] string what = "")
    {
        for (var waiting = Stopwatch.StartNew(); !condition(); clients.ForEach(client => client.Poll()))
        {
            if (waiting.Elapsed > Timeout)
                throw new TimeoutException(what);
            Thread.Sleep(10);
        }
    }

    public void Wait(Task task)
    {
        Until(() => task.IsCompleted);
        task.GetAwaiter().GetResult();
    }

    public T Wait<T>(Task<T> task)
    {
        Wait((Task)task);
        return task.Result;
    }

    public HeadcountException Fails(Task task) => Throws<HeadcountException>(() => Wait(task));

    public void UntilError(string text) => Until(() => Errors.Any(error => error.Message.Contains(text, StringComparison.OrdinalIgnoreCase)), text);

    /// <summary>Returns the reply's strings, separated by spaces.</summary>
    public string Call(HeadcountClient client, string command) => Flatten(Wait(client.Send(command.Split())));

    public void UntilReply(HeadcountClient client, string command, string pattern) =>
        Until(() => Regex.IsMatch(Call(client, command), $"(?s)^{pattern}$"), $"{command} returns {pattern}");

    private static string Flatten(Reply reply) => reply.Text ?? string.Join(' ', reply.Items.Select(Flatten));

    public void Dispose()
    {
        try
        {
            clients.ForEach(client => client.Dispose());
        }
        finally
        {
            processes.FindAll(process => !process.HasExited).ForEach(process => process.Kill());
            folder.Delete(recursive: true);
        }
    }
}

sealed record Node(Process Process, string Address, string ClusterAddress)
{
    public void Kill()
    {
        Process.Kill();
        Process.WaitForExit();
    }

    /// <summary>Returns once the process has stopped. On a busy machine, it can still reply for a moment after the signal.</summary>
    public void Freeze() => Process.Start("sh", $"-c \"kill -STOP {Process.Id}; while ps -o state= -p {Process.Id} | grep -q '^[^TZ]'; do sleep 0.01; done\"").WaitForExit();
}
