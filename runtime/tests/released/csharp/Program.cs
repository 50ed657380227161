// A dedicated server and a lobby that use each public member of the C# client.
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
    string first = StartNode("a"), second = StartNode("b"), third = StartNode("c");
    var lobby = Connect(third);
    Presences(lobby);
    Leaderboards(lobby);
    Queues(lobby, Connect(third));
    Cancellation(lobby);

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
    ErrorKind[] kinds = { ErrorKind.Connection, ErrorKind.Refused, ErrorKind.NotSent, ErrorKind.OutcomeUnknown, ErrorKind.Handler, ErrorKind.PollTimeout };
    Check(kinds.Select(kind => (int)kind).SequenceEqual(Enumerable.Range(0, 6)));
    MatchState[] states =
    {
        MatchState.Idle, MatchState.Queued, MatchState.ReadyCheck, MatchState.Matched, MatchState.Finished,
        MatchState.Cancelled, MatchState.Declined, MatchState.Replaced, MatchState.Unknown,
    };
    Check(states.Select(state => (int)state).SequenceEqual(Enumerable.Range(0, 9)));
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

void Presences(HeadcountClient client)
{
    var seen = new Dictionary<string, string[]>();
    using IDisposable watch = client.WatchPresences(topic: "players",
        onChange: (string player, IReadOnlyList<Presence> presences) => seen[player] = presences.Select(it => it.Meta).Order().ToArray());
    bool Has(params string[] metas) => seen.TryGetValue("ann", out var known) && known.SequenceEqual(metas);

    PresenceSession login = client.TrackSession(topic: "players", player: "ann");
    PresenceSession match = client.TrackSession("players", "ann", meta: "s1");
    login.SetMeta(meta: "lobby");
    Until(() => Has("lobby", "s1"));
    int players = Wait(client.CountPlayers(topic: "players"));
    IReadOnlyList<Presence> all = Wait(client.Presences(topic: "players"));
    Check(players == 1 && all.Count == 2 && all[0].Player == "ann" && all[0].Reference != all[1].Reference);

    match.Dispose();
    Until(() => Has("lobby"));
    Check(Wait(client.PresencesOf(topic: "players", player: "ann")).Single().Meta == "lobby");
    login.Dispose();
    Until(() => Has());
}

void Leaderboards(HeadcountClient client)
{
    Leaderboard wins = client.Leaderboard(key: "wins");
    long total = Wait(wins.Award(player: "ann", matchId: "m1", points: 3));
    Check(total == 3 && Wait(wins.Award("ann", "m1", 3)) == 3 && Wait(wins.Award("bob", "m1", 5)) == 5);

    IReadOnlyList<LeaderboardEntry> top = Wait(wins.Top(count: 1));
    (int Rank, string Player, long Points, double Score) best = (top[0].Rank, top[0].Player, top[0].Points, top[0].Score);
    Check(top.Count == 1 && best == (1, "bob", 5, 5));
    Check(Wait(wins.Find(player: "ann"))!.Rank == 2 && Wait(wins.Find("eve")) == null);
    Check(Wait(wins.Among(players: new[] { "ann", "eve" })).Single().Rank == 1);
}

void Queues(HeadcountClient lobby, HeadcountClient server)
{
    ServerMatch? match = null;
    async Task Play(Assignment assignment)
    {
        assignment.Extend();
        match = await assignment.Accept(player => $"token of {player}");
    }
    GameServer _ = server.ServeOnce(kind: "arena", address: "127.0.0.1:7777", onAssignment: Play,
        attributes: new Dictionary<string, object> { ["region"] = "eu" });

    var pool = new MatchPool(name: "co-op", seats: 2)
    {
        Teams = 1,
        Equal = { "mode" },
        Overlapping = { "region" },
        Widening = (AtFirst: 50, EachSecond: 25),
        MaxTolerance = 400,
        MinPlayers = (Players: 1, After: TimeSpan.FromMinutes(10)),
        ReadyCheck = TimeSpan.FromMinutes(1),
        IsExclusive = true,
    };
    Check(pool.Name == "co-op" && pool.Seats == 2);
    Matchmaking arena = lobby.Matchmaking(kind: "arena");
    MatchStatus? status = null;
    using IDisposable following = arena.Follow(player: "bob", onStatus: (MatchStatus latest) => status = latest);
    Until(() => status?.State == MatchState.Idle);

    Task<MatchStatus> queued = arena.Queue(pool: pool, party: new[] { "ann", "bob" }, rating: 1500,
        attributes: new Dictionary<string, object> { ["mode"] = "raid", ["region"] = new[] { "eu", "us" } });
    Until(() => status!.State == MatchState.ReadyCheck);
    Check(status!.Pool == "co-op" && status.TimeLeft > TimeSpan.Zero && status.Refusal == null);
    Until(() => Wait(arena.Accept(player: "ann")));
    Until(() => Wait(arena.Accept("bob")));

    MatchStatus found = Wait(queued);
    Until(() => match != null);
    IReadOnlyList<string> players = found.Players;
    IReadOnlyList<IReadOnlyList<string>> teams = found.Teams;
    IReadOnlyDictionary<string, object?> attributes = found.Attributes;
    IReadOnlyDictionary<string, string> reservations = found.Reservations;
    Check(found.State == MatchState.Matched && found.MatchId == match!.Id && found.Address == "127.0.0.1:7777");
    Check(players.SequenceEqual(new[] { "ann", "bob" }) && teams.Single().SequenceEqual(players));
    Check(attributes["mode"] is "raid" && reservations["bob"] == "token of bob");

    Finish(match!.Finish("[3]"));
    Until(() => status.State == MatchState.Finished);
    Check(Wait(arena.Status(player: "bob")).ResultJson == "[3]");
}

void Cancellation(HeadcountClient lobby)
{
    var duels = lobby.Matchmaking("duel");
    var queued = duels.Queue(pool: new MatchPool("ranked", 2), player: "cat", rating: 1500, attributes: null);
    Until(() => Wait(duels.Status("cat")).State == MatchState.Queued);
    Check(Wait(duels.Cancel(player: "cat")) && Wait(queued).State == MatchState.Cancelled);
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
        PollTimeout = Timeout.InfiniteTimeSpan,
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
