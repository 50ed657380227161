static class PollTests
{
    public static void AHungGameLosesItsPlayersAndMatchesUntilItWakes(Fixture test)
    {
        var node = test.Node("CLIENT_GRACE=1s");
        var lobby = test.Client(node);
        using var game = Unpolled(test, node, TimeSpan.FromSeconds(2));
        game.Track("players", "ann", "s1");
        game.Track("players", "bob", "s1");
        game.OwnField("servers", "s1", "up");
        game.Serve("arena", "s1", assignment => assignment.Accept(), capacity: 2);
        var lost = new List<string>();
        game.PresenceLost += (_, player) => lost.Add(player);
        void UntilPolled(string command, string text) => test.Until(() =>
        {
            game.Poll();
            return test.Call(lobby, command).Contains(text);
        }, command);
        UntilPolled("""MATCH QUEUE arena 1 {"name":"solo","seats":1} {"players":["ann"]}""", "matched");
        UntilPolled("PRESENCES players", "bob");

        test.UntilReply(lobby, "PRESENCES players", "");
        test.UntilReply(lobby, "EXISTS servers headcount:servers:1:arena", "0");
        test.UntilReply(lobby, "MATCH STATUS arena ann", ".*idle.*");
        lobby.Track("players", "bob", "s2");
        game.Send("SET", "sent", "by another thread");
        test.UntilReply(lobby, "PRESENCES players", "bob s2 .*");
        test.UntilReply(lobby, "EXISTS sent", "1");

        test.Errors.Clear();
        game.Poll();
        Equal(test.Errors.Select(error => error.Kind), [ErrorKind.PollTimeout]);
        UntilPolled("PRESENCES players", "ann s1");
        UntilPolled("HGET servers s1", "up");
        UntilPolled("MATCH STATUS arena ann", "matched");
        test.Until(() =>
        {
            game.Poll();
            return lost.Contains("bob");
        });
    }

    public static void AHungGameRestoresNothingAfterAFailoverAndCanBeDisposed(Fixture test)
    {
        var first = test.Node("CLIENT_GRACE=1s");
        var second = test.Node();
        var options = new ClientOptions { NodeTimeout = Fixture.Timeout, PollTimeout = TimeSpan.FromSeconds(1) };
        using var game = new HeadcountClient([first.Address, second.Address], options);
        game.Error += test.Errors.Add;
        game.OwnString("server", "up");
        using (var reader = test.Client(first))
        {
            test.UntilReply(reader, "GET server", "up");
            game.Poll();
            test.UntilReply(reader, "GET server", "");
        }
        first.Kill();
        test.Until(() => game.Node == second.Address);
        test.Wait(Task.Delay(1000));
        Equal(test.Call(test.Client(second), "GET server"), "");
        game.Dispose();
    }

    public static void TheTimeoutStartsWithTheFirstPollAndCanBeTurnedOff(Fixture test)
    {
        Equal(new ClientOptions().PollTimeout, TimeSpan.FromSeconds(60));
        var node = test.Node("CLIENT_GRACE=100ms");
        Throws<ArgumentException>(() => Unpolled(test, node, TimeSpan.Zero));
        var reader = test.Client(node);
        using var never = Unpolled(test, node, TimeSpan.FromMilliseconds(1));
        using var off = Unpolled(test, node, Timeout.InfiniteTimeSpan);
        using var hung = Unpolled(test, node, TimeSpan.FromSeconds(1));
        never.OwnMember("games", "never");
        off.OwnMember("games", "off");
        hung.OwnMember("games", "hung");
        test.UntilReply(reader, "SCARD games", "3");
        off.Poll();
        hung.Poll();
        test.UntilReply(reader, "SMISMEMBER games never off hung", "1 1 0");
    }

    public static void AnIdlePollAllocatesNothing(Fixture test)
    {
        var client = test.Client(test.Node());
        client.Track("players", "ann", "s1");
        client.Subscribe("chat", _ => { });
        client.Serve("arena", "s1", _ => { });
        client.Matchmaking("arena").Queue(new MatchPool("duel", 2), "ann");
        client.WatchPresences("players", (_, _) => { });
        test.UntilReply(client, "PRESENCES players", "ann .*");
        // A round may deliver a late event, and lasts long enough for the periodic checks.
        test.Until(() =>
        {
            var before = GC.GetAllocatedBytesForCurrentThread();
            for (var frame = 0; frame < 100; frame++, Thread.Sleep(10))
                client.Poll();
            return GC.GetAllocatedBytesForCurrentThread() == before;
        });
    }

    /// <summary>A client that waiting does not poll.</summary>
    private static HeadcountClient Unpolled(Fixture test, Node node, TimeSpan pollTimeout)
    {
        var client = new HeadcountClient([node.Address], new() { NodeTimeout = Fixture.Timeout, PollTimeout = pollTimeout });
        client.Error += test.Errors.Add;
        return client;
    }
}
