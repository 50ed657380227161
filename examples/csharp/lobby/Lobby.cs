// A lobby with parties, a friends list and a leaderboard. Lines on standard input stand for its players' requests.
//
//     dotnet run -- HOST:PORT..

using System.Collections.Concurrent;
using Headcount;

using var client = new HeadcountClient(args);
var arena = client.Matchmaking("arena");
var wins = client.Leaderboard("wins");
var logins = new Dictionary<string, List<IDisposable>>();
var online = new Dictionary<string, string>();
client.WatchPresences("players", (player, presences) => online[player] = string.Join('+', presences.Select(it => it.Meta).Order()));

var requests = new ConcurrentQueue<string>();
var input = Task.Run(() => { while (Console.ReadLine() is string line) requests.Enqueue(line); });
for (; !input.IsCompleted; Thread.Sleep(16)) // the game loop
{
    client.Poll();
    while (requests.TryDequeue(out var request))
        _ = Handle(request.Split()); // the client prints the errors of its tasks
}

async Task Handle(string[] request)
{
    if (request is ["login", var name] && !logins.ContainsKey(name))
        logins[name] = [client.TrackSession("players", name, "lobby"), arena.Follow(name, it => Console.WriteLine($"{name}: {it.State} {it.Address}"))];
    else if (request is ["logout", var leaver] && logins.Remove(leaver, out var login))
    {
        login.ForEach(it => it.Dispose());
        await arena.Cancel(leaver);
    }
    else if (request is ["queue", _, ..])
        Console.WriteLine($"party: {(await arena.Queue(new MatchPool("co-op", seats: 2), request[1..])).State}");
    else if (request is ["friends", .. var friends])
        Console.WriteLine(string.Join(", ", friends.Select(it => $"{it}: {(online.GetValueOrDefault(it, "") is [_, ..] place ? place : "offline")}")));
    else if (request is ["top"])
        Console.WriteLine(string.Join(", ", (await wins.Top(10)).Select(it => $"{it.Rank}. {it.Player} {it.Points}")));
    else
        Console.WriteLine("expected `login PLAYER`, `logout PLAYER`, `queue PLAYER..`, `friends PLAYER..` or `top`");
}
