// A lobby and a server that use each public member that the release fbc877f1 (0.1.6) added to the C# client.
//
//     ReleasedSeventh PATH_OF_HEADCOUNT
//
// It names types and arguments, so that it no longer compiles if one changes.

using System.Diagnostics;
using System.Runtime.CompilerServices;
using System.Text.RegularExpressions;
using Headcount;

var patience = TimeSpan.FromSeconds(120);
var clients = new List<HeadcountClient>();
var start = new ProcessStartInfo(args[0], "node --no-console --name a --listen 127.0.0.1:0") { RedirectStandardOutput = true };
start.Environment["HEADCOUNT_RESP_LISTEN"] = "127.0.0.1:0";
start.Environment["HEADCOUNT_CLIENT_GRACE"] = "5m";
var node = Process.Start(start)!;
try
{
    string address = Regex.Match(node.StandardOutput.ReadLine()!, @"resp=(127\.0\.0\.1:\d+)").Groups[1].Value;
    var lobby = Connect(address);
    Presences(lobby);
    Leaderboards(lobby);
    Matches(lobby, Connect(address));
    Cancellation(lobby);

    // Compiled programs have these numbers.
    MatchState[] states =
    {
        MatchState.Idle, MatchState.Queued, MatchState.ReadyCheck, MatchState.Matched, MatchState.Finished,
        MatchState.Cancelled, MatchState.Declined, MatchState.Replaced, MatchState.Unknown,
    };
    Check(states.Select(state => (int)state).SequenceEqual(Enumerable.Range(0, 9)) && (int)ErrorKind.PollTimeout == 5);
    Console.WriteLine("test result: ok. 1 passed; 0 failed");
    return 0;
}
catch (Exception error) // An unhandled one would leave the node running.
{
    Console.WriteLine($"{error}\ntest result: FAILED. 0 passed; 1 failed");
    return 1;
}
finally
{
    node.Kill();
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

void Matches(HeadcountClient lobby, HeadcountClient server)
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

HeadcountClient Connect(string address)
{
    var options = new ClientOptions
    {
        NodeTimeout = TimeSpan.FromSeconds(60),
        CommandTimeout = patience,
        PollTimeout = Timeout.InfiniteTimeSpan,
    };
    clients.Add(new HeadcountClient(new[] { address }, options));
    return clients[^1];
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

static void Check(bool holds, [CallerArgumentExpression(nameof(holds))] string what = "")
{
    if (!holds)
        throw new Exception($"expected {what}");
}
