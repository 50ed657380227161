// A dedicated server that uses each public member of the C# client, as the release d810fc1e (0.1.5) ran it.
//
//     Released PATH_OF_HEADCOUNT
//
// It names types and arguments, so that it no longer compiles if one changes.

using System.Diagnostics;
using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.RegularExpressions;
using Headcount;

var patience = TimeSpan.FromSeconds(120);
var nodes = new List<Process>();
var clients = new List<HeadcountClient>();
var errors = new List<HeadcountException>();
try
{
    // The nodes form no cluster, so the second has only what the client restores.
    string first = StartNode("a"), second = StartNode("b");
    var server = Connect(first, second);
    Commands(server);
    Matches(server, Connect(first));
    Failover(server, Connect(second), second);
    server.Dispose();
    Throws<ObjectDisposedException>(() => server.Untrack("players", "ann"));
    Console.WriteLine("test result: ok. 1 passed; 0 failed");
    return 0;
}
catch (Exception error) // An unhandled one would leave the nodes running.
{
    Console.WriteLine($"{error}\ntest result: FAILED. 0 passed; 1 failed");
    return 1;
}
finally
{
    nodes.ForEach(node => node.Kill());
}

void Commands(HeadcountClient client)
{
    long gold = Wait(client.Send("INCRBY", "gold", 5)).Integer;
    Reply reply = Wait(client.Send(command: new object[] { "MGET", "gold", "missing" }));
    IReadOnlyList<Reply> items = reply.Items;
    Check(gold == 5 && items[0].Text == "5" && items[0].Bytes![0] == '5' && !items[0].IsError && items[1].IsNull);

    var refused = Throws<HeadcountException>(() => Wait(client.Send("HGET", "gold", "field")));
    Check(refused.Kind == ErrorKind.Refused && refused.Code == "WRONGTYPE");
    Until(() => errors.Any(error => error.Code == "WRONGTYPE"));
    Throws<ArgumentException>(() => Wait(client.Send("MULTI")));

    // Compiled programs have these numbers.
    ErrorKind[] kinds = { ErrorKind.Connection, ErrorKind.Refused, ErrorKind.NotSent, ErrorKind.OutcomeUnknown, ErrorKind.Handler };
    Check(kinds.Select(kind => (int)kind).SequenceEqual(Enumerable.Range(0, 5)));
}

void Matches(HeadcountClient client, HeadcountClient lobby)
{
    bool IsMatched(string kind, params string[] players) => Wait(lobby.Send("MATCH", "QUEUE", kind, "t1",
        """{"name": "co-op", "seats": 2, "equal": ["region"]}""",
        $$$"""{"players": {{{JsonSerializer.Serialize(players)}}}, "rating": 1500, "attributes": {"region": "eu"}}""")).Text!.Contains("\"matched\"");
    string Status(string player) => Wait(lobby.Send("MATCH", "STATUS", "arena", player)).Text!;

    var assignments = new List<Assignment>();
    ServerMatch? match = null;
    async Task Play(Assignment assignment)
    {
        assignments.Add(assignment);
        if (assignments.Count == 1)
            assignment.Reject(reason: "the map is loading");
        else
            match = await assignment.Accept(reservation: player => $"token of {player}");
    }
    GameServer server = client.Serve(kind: "arena", address: "127.0.0.1:7777", onAssignment: Play, capacity: 0,
        attributes: new Dictionary<string, object> { ["region"] = "eu" });
    server.SetCapacity(capacity: 1);
    Until(() => IsMatched("arena", "ann", "eve") && match != null);

    var accepted = assignments.Last();
    IReadOnlyList<IReadOnlyList<string>> teams = accepted.Teams;
    IReadOnlyDictionary<string, object?> attributes = accepted.Attributes;
    Check(accepted.MatchId == match!.Id && accepted.Pool == "co-op" && !accepted.IsBackfill);
    Check(teams[0][0] == "ann" && accepted.Players.First() == "ann" && attributes["region"] is "eu");
    Ticket ticket = accepted.Tickets[0];
    Check(ticket.Players[0] == "ann" && ticket.Rating == 1500 && ticket.Team == 0);
    Check(ticket.Waited > TimeSpan.Zero && ticket.Attributes["region"] is "eu");
    Check(Status("ann").Contains("token of ann"));

    Finish(match.RemovePlayer(player: "ann"));
    match.SetBackfill(isWanted: true);
    Until(() => IsMatched("arena", "bob") && match != null);
    Check(assignments.Last().IsBackfill);
    Finish(match.Finish(resultJson: "[3]"));
    Check(Status("bob").Contains("\"result\":[3]"));

    Action<Assignment> synchronous = assignment => assignment.Accept();
    client.Serve("duel", "127.0.0.1:7778", synchronous);
    Until(() => IsMatched("duel", "cat", "dan"));
}

void Failover(HeadcountClient client, HeadcountClient other, string second)
{
    void UntilReply(string command, string pattern) => Until(() => Regex.IsMatch(Wait(client.Send(command.Split())).ToString(), pattern), command);
    void UntilWritten()
    {
        UntilReply("PRESENCES players", "ann");
        UntilReply("GET load", "^7$");
        UntilReply("HGET servers s1", "^127.0.0.1:7777$");
        UntilReply("SISMEMBER regions eu", "^1$");
        UntilReply("ZSCORE loads s1", @"^1\.5$");
    }
    List<string?> received = new(), lost = new();
    client.PresenceLost += (string topic, string player) => lost.Add($"{topic} {player}");
    client.Subscribed += (string channel) => client.Publish(channel: channel, message: "hello");
    client.Subscribe(channel: "chat", onMessage: (Reply message) => received.Add(message.Text));
    client.Track(topic: "players", player: "ann", meta: "s1");
    client.Track("moved", "bob", "s1");
    client.OwnString(key: "load", value: "7");
    client.OwnField(key: "servers", field: "s1", value: "127.0.0.1:7777");
    client.OwnMember(key: "regions", member: "eu");
    client.OwnScore(key: "loads", member: "s1", score: 1.5);
    other.Track("moved", "bob", "s2");
    UntilWritten();
    Until(() => received.Count == 1 && Wait(other.Send("PRESENCES", "moved")).Items.Count > 0);

    nodes[0].Kill();
    Until(() => client.Node == second && received.Count == 2 && lost.Contains("moved bob"));
    UntilWritten();

    client.Unsubscribe(channel: "chat");
    client.Untrack(topic: "players", player: "ann");
    client.Disown(key: "load");
    client.Disown(key: "servers", name: "s1");
    UntilReply("EXISTS load servers", "^0$");
    UntilReply("PRESENCES players", "^(?!.*ann)");
    UntilReply("PUBSUB NUMSUB chat", "0");
}

string StartNode(string name)
{
    var start = new ProcessStartInfo(args[0], $"node --no-console --name {name} --listen 127.0.0.1:0") { RedirectStandardOutput = true };
    start.Environment["HEADCOUNT_RESP_LISTEN"] = "127.0.0.1:0";
    start.Environment["HEADCOUNT_RESP_PASSWORD"] = "secret";
    start.Environment["HEADCOUNT_CLIENT_GRACE"] = "5m";
    nodes.Add(Process.Start(start)!);
    return Regex.Match(nodes[^1].StandardOutput.ReadLine()!, @"resp=(127\.0\.0\.1:\d+)").Groups[1].Value;
}

HeadcountClient Connect(params string[] addresses)
{
    var options = new ClientOptions
    {
        User = "default",
        Password = "secret",
        UseTls = false,
        TrustedCertificate = null,
        NodeTimeout = TimeSpan.FromSeconds(60),
        CommandTimeout = patience,
    };
    var client = new HeadcountClient(nodes: addresses, options: options);
    client.Error += errors.Add;
    clients.Add(client);
    return client;
}

void Until(Func<bool> condition, [CallerArgumentExpression(nameof(condition))] string what = "")
{
    for (var waiting = Stopwatch.StartNew(); !condition(); Thread.Sleep(10))
    {
        Check(waiting.Elapsed < patience, $"in time: {what}");
        clients.ForEach(client => client.Poll());
    }
}

void Finish(Task task)
{
    Until(() => task.IsCompleted);
    task.GetAwaiter().GetResult();
}

T Wait<T>(Task<T> task)
{
    Finish(task);
    return task.Result;
}

static T Throws<T>(Action action) where T : Exception
{
    try
    {
        action();
    }
    catch (T error)
    {
        return error;
    }
    throw new Exception($"expected a {typeof(T)}");
}

static void Check(bool holds, [CallerArgumentExpression(nameof(holds))] string what = "")
{
    if (!holds)
        throw new Exception($"expected {what}");
}
