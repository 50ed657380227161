using System.Net.Sockets;
using System.Text;

/// <summary>A healthy node, whose other replies a test chooses. Arguments cannot contain line breaks.</summary>
sealed class MockNode : IDisposable
{
    private readonly Socket listener = Fixture.Listen();

    public MockNode(Func<string[], string> reply)
    {
        var info = "role:master\r\nheadcount_nodes_up:1\r\nheadcount_nodes_down:0";
        string Answer(string[] command) => command[0] switch
        {
            "PING" => "+PONG",
            "INFO" => $"${info.Length}\r\n{info}",
            _ => reply(command),
        };
        Repeat(() =>
        {
            var stream = new NetworkStream(listener.Accept());
            var lines = new StreamReader(stream);
            string ReadLine() => lines.ReadLine() ?? throw new EndOfStreamException();
            Repeat(() =>
            {
                var words = Enumerable.Range(0, 2 * int.Parse(ReadLine()[1..])).Select(_ => ReadLine());
                stream.Write(Encoding.UTF8.GetBytes(Answer(words.Where((_, at) => at % 2 == 1).ToArray()) + "\r\n"));
            });
        });
    }

    public string Address => $"{listener.LocalEndPoint}";

    /// <summary>Runs a step on a thread until its socket is closed.</summary>
    private static void Repeat(Action step) => new Thread(() =>
    {
        try
        {
            while (true)
                step();
        }
        catch (Exception error) when (error is IOException or SocketException or ObjectDisposedException) { }
    }) { IsBackground = true }.Start();

    public void Dispose() => listener.Dispose();
}
