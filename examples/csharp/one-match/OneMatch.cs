// A dedicated server that loads its map after it is chosen, hosts one match, awards points and exits.
//
//     dotnet run -- HOST:PORT..

using Headcount;

using var client = new HeadcountClient(args);
var isOver = false;
client.ServeOnce("arena", $"server-{Environment.ProcessId}.internal:7777", Play);
for (; !isOver; Thread.Sleep(16)) // the game loop
    client.Poll();

async Task Play(Assignment assignment)
{
    assignment.Extend();
    Thread.Sleep(TimeSpan.FromSeconds(8)); // stands for loading the map, which may block the game loop
    if (await assignment.Accept() is not ServerMatch match)
        return; // a party has left meanwhile, so the server waits for another assignment
    try
    {
        foreach (var player in assignment.Players)
            client.TrackSession("players", player, "match"); // until the client is disposed
        await Task.Delay(TimeSpan.FromSeconds(5)); // stands for playing the match
        await client.Leaderboard("wins").Award(assignment.Players.First(), match.Id, 3);
        await match.Finish("""{"winner": 0}""");
    }
    finally
    {
        isOver = true;
    }
}
