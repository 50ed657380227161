using System.Text;

static class CommandTests
{
    public static void RepliesOfEachTypeArriveInOrder(Fixture test)
    {
        var client = test.Client(test.Node());
        var bytes = Enumerable.Range(0, 300_000).Select(it => (byte)it).ToArray();
        client.Send("MSET", "bytes", bytes, "text", "é\r\n🎲", "number", 1.5, "empty", "");
        var values = test.Wait(client.Send("MGET", "bytes", "text", "number", "empty", "missing")).Items;
        Equal(values[0].Bytes, bytes);
        Equal(values.Skip(1).Select(it => it.Text), ["é\r\n🎲", "1.5", "", null]);
        Equal(values.Select(it => it.IsNull), [false, false, false, false, true]);
        Equal($"{test.Wait(client.Send("MGET", "number", "missing"))}", "[1.5, null]");

        var refused = client.Send("SADD", "text", "a");
        var counts = Enumerable.Range(1, 600).Select(_ => client.Send("INCR", "count")).ToArray();
        Equal(counts.Select(it => (int)test.Wait(it).Integer), Enumerable.Range(1, 600));
        Equal(test.Fails(refused).Kind, ErrorKind.Refused);
        Equal(test.Errors.Single().Code, "WRONGTYPE");
    }

    public static void TasksCompleteOnlyInPoll(Fixture test)
    {
        var node = test.Node();
        using var client = new HeadcountClient([node.Address], new() { NodeTimeout = Fixture.Timeout });
        async Task<int> Set()
        {
            await client.Send("SET", "a", 1);
            return Environment.CurrentManagedThreadId;
        }
        var thread = Set();
        var reader = test.Client(node);
        test.UntilReply(reader, "GET a", "1");
        client.Send("SET", "a", 2); // It is sent after the first reply has been read.
        test.UntilReply(reader, "GET a", "2");
        Equal(thread.IsCompleted, false);
        client.Poll();
        Equal(test.Wait(thread), Environment.CurrentManagedThreadId);
    }

    public static void ACommandToAFrozenNodeIsNotRepeated(Fixture test)
    {
        var first = test.Node();
        var second = test.Node();
        var options = new ClientOptions { NodeTimeout = TimeSpan.FromSeconds(3), CommandTimeout = 2 * Fixture.Timeout };
        var client = test.Client(options, first, second);
        test.Call(test.Client(second), "RPUSH jobs a");
        var pop = client.Send("BLPOP", "jobs", 0);
        using (var reader = test.Client(first))
            test.UntilReply(reader, "INFO clients", ".*blocked_clients:1.*");
        first.Freeze();
        var unsent = client.Send("LLEN", "jobs");
        Equal(test.Fails(pop).Kind, ErrorKind.OutcomeUnknown);
        Equal(test.Wait(unsent).Integer, 1);
        Equal(client.Node, second.Address);
    }

    public static void AReplyThatNeverComesEndsAfterCommandTimeout(Fixture test)
    {
        var options = new ClientOptions { NodeTimeout = Fixture.Timeout, CommandTimeout = TimeSpan.FromSeconds(2) };
        var client = test.Client(options, test.Node());
        test.Until(() => test.Fails(client.Send("BLPOP", "jobs", 0)).Kind == ErrorKind.OutcomeUnknown);
    }

    public static void ALargeCommandToAFrozenNodeEndsAfterCommandTimeout(Fixture test)
    {
        var node = test.Node();
        var client = test.Client(new ClientOptions { NodeTimeout = 2 * Fixture.Timeout, CommandTimeout = TimeSpan.FromSeconds(8) }, node);
        test.Call(client, "PING");
        node.Freeze();
        test.Fails(client.Send("SET", "a", new byte[16 << 20]));
    }

    public static void ABlockedCommandDelaysNoEntry(Fixture test)
    {
        var node = test.Node();
        var client = test.Client(node);
        var other = test.Client(node);
        var pop = client.Send("BLPOP", "jobs", 0);
        test.UntilReply(other, "INFO clients", ".*blocked_clients:1.*");
        client.OwnString("a", "1");
        test.UntilReply(other, "GET a", "1");
        other.Send("RPUSH", "jobs", "job");
        Equal(test.Wait(pop).Items[1].Text, "job");
    }

    public static void WithoutANodeCommandsFailAsNotSent(Fixture test)
    {
        using var silent = Fixture.Listen();
        string[] addresses = [$"{silent.LocalEndPoint}"];
        var client = test.Client(new() { CommandTimeout = Fixture.Timeout }, addresses);
        var tasks = Enumerable.Range(0, 10_001).Select(_ => client.Send("PING")).ToArray();
        Equal(test.Fails(tasks[^1]).Kind, ErrorKind.NotSent);
        Equal(tasks.Count(task => task.IsCompleted), 1);
        client.Dispose();
        Equal(tasks.All(task => task.IsFaulted), true);

        var impatient = test.Client(new() { CommandTimeout = TimeSpan.FromMilliseconds(50) }, addresses);
        Equal(test.Fails(impatient.Send("PING")).Kind, ErrorKind.NotSent);
    }

    public static void AMalformedReplyMovesTheClientToTheNextNode(Fixture test)
    {
        var node = test.Node();
        (string, string)[] cases =
        [
            ("HTTP/1.1 400\r\n", "not in the Redis protocol"),
            ($"${(512 << 20) + 1}\r\n", "too long"),
            ("+" + new string('a', (1 << 20) + 1), "too long"),
            (string.Concat(Enumerable.Repeat("*1\r\n", 130)), "too deeply nested"),
            ("+PONG\r\n+loading:1\r\n", "still starting"),
            ("+PONG\r\n+loading:0\r\n+role:slave\r\n", "cannot serve"),
            ("+PONG\r\n+loading:0\r\n+role:master\r\n", "not a headcount node"),
        ];
        foreach (var (replies, error) in cases)
        {
            test.Errors.Clear();
            using var mock = Fixture.Listen();
            using var client = test.Client(new() { NodeTimeout = Fixture.Timeout }, [$"{mock.LocalEndPoint}", node.Address]);
            using var socket = test.Wait(Task.Run(mock.Accept));
            mock.Close();
            socket.Send(Encoding.ASCII.GetBytes(replies));
            test.UntilError(error);
            Equal(test.Call(client, "PING"), "PONG");
        }
    }

    public static void MistakesThrowAtOnce(Fixture test)
    {
        var node = test.Node();
        foreach (var addresses in new string[][] { [], ["127.0.0.1"], ["127.0.0.1:65536"], [$"redis://{node.Address}"] })
            Throws<ArgumentException>(() => test.Client(new(), addresses));
        Throws<ArgumentException>(() => test.Client(new ClientOptions { NodeTimeout = TimeSpan.Zero }, node));
        Throws<ArgumentException>(() => test.Client(new ClientOptions { CommandTimeout = TimeSpan.FromSeconds(1801) }, node));
        var client = test.Client(node);
        object[][] commands = [[], ["multi"], ["client", "reply", "off"], ["TRACK"], ["GET", null!], ["GET", node]];
        foreach (var command in commands)
            Throws<ArgumentException>(() => client.Send(command));
        Throws<ArgumentException>(() => client.Track("players", "ann", null!));
        Throws<ArgumentException>(() => client.Serve("arena", "s1", _ => { }, capacity: -1));
        Throws<ArgumentException>(() => client.Serve("arena", "s1", _ => { }, attributes: new() { ["a"] = node }));
        client.Serve("arena", "s1", _ => { });
        client.Serve("race", "s1", _ => { });
        Throws<InvalidOperationException>(() => client.Serve("arena", "s1", _ => { }));
        client.Dispose();
        Throws<ObjectDisposedException>(() => client.Send("PING"));
    }
}
