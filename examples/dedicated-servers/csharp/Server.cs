// A dedicated game server in C#, with the arguments and the input of server.py.
//
//     dotnet run -- NAME PORT..

using Headcount;

var name = args[0];
var address = $"{name}.internal:7777";
using var client = new HeadcountClient(args[1..].Select(port => $"127.0.0.1:{port}"));
client.PresenceLost += (_, player) => Console.Error.WriteLine($"{player} has moved to another server");
client.OwnField("servers", name, address);
client.Serve("arena", address, Play, attributes: new() { ["region"] = "eu" });

var input = Task.Run(ReadPlayers);
while (!input.Wait(TimeSpan.FromSeconds(1.0 / 30))) // the game loop
    client.Poll();

async Task Play(Assignment assignment)
{
    if (await assignment.Accept() is not ServerMatch match)
        return;
    Console.WriteLine($"{match.Id} {string.Join(' ', assignment.Players)}");
    var seconds = Convert.ToDouble(assignment.Tickets[0].Attributes.GetValueOrDefault("seconds"));
    await Task.Delay(TimeSpan.FromSeconds(seconds)); // stands for playing the match
    await match.Finish("""{"winner": 0}""");
}

void ReadPlayers()
{
    while (Console.ReadLine()?.Split() is { } words and not ["quit"])
    {
        if (words is ["join", var joining])
            client.Track("players", joining, name);
        else if (words is ["leave", var leaving])
            client.Untrack("players", leaving);
        else
            Console.Error.WriteLine("expected `join PLAYER`, `leave PLAYER` or `quit`");
    }
}
