static class MatchTests
{
    public static void AMatchGetsItsTicketsAndReturnsReservationsAndAResult(Fixture test)
    {
        const string player = "\"é\\n, 🎲\": ]";
        var game = new Game(test, test.Node());
        var attributes = new Dictionary<string, object>
        {
            ["extra"] = new object?[] { "\0\b\n/", -1.5e-9, long.MaxValue, ulong.MaxValue, true, null },
        };
        var status = game.Queue(player, attributes);
        var assignment = game.Next();
        Equal(assignment.Pool, "solo");
        Equal(assignment.Teams, [[player]]);
        Equal(assignment.Tickets.Single().Rating, 1500);
        Equal<object>(assignment.Tickets[0].Attributes, attributes);
        var match = test.Wait(assignment.Accept(name => $"token\n{name}"))!;
        Equal(((Dictionary<string, object?>)test.Wait(status)["reservations"]!)[player], $"token\n{player}");
        test.Wait(match.Finish("[3]"));
        Equal(test.Call(game.Lobby, $"MATCH RESULT arena {match.Id}"), "[3]");
        Equal(test.Fails(match.Finish("[4]")).Kind, ErrorKind.Refused);
    }

    public static void RejectedExpiredAndWithdrawnAssignmentsFreeTheirRoom(Fixture test)
    {
        var game = new Game(test, test.Node());
        var status = game.Queue("ann");
        game.Next().Reject("the map is loading");
        var ignored = game.Next();
        test.UntilError("has expired");
        Equal(test.Wait(ignored.Accept()), null);
        var withdrawn = game.Next();
        test.Call(game.Lobby, $"MATCH REJECT arena {withdrawn.MatchId} elsewhere");
        Equal(test.Wait(withdrawn.Accept()), null);
        Equal(test.Wait(game.Next().Accept())!.Id, (string?)test.Wait(status)["id"]);
    }

    public static void AFullServerGetsOnlyBackfillUntilItsCapacityGrows(Fixture test)
    {
        var game = new Game(test, test.Node()) { Seats = 2 };
        _ = game.Queue("ann");
        _ = game.Queue("bob");
        var match = test.Wait(game.Next().Accept())!;
        foreach (var player in new[] { "cat", "dan", "eve" })
            _ = game.Queue(player);
        test.Wait(match.RemovePlayer("ann"));
        match.SetBackfill(true);
        var replacement = game.Next();
        Equal(replacement.IsBackfill, true);
        Equal(test.Wait(replacement.Accept()) == match, true);
        game.Server.SetCapacity(2);
        Equal(game.Next().IsBackfill, false);
        game.Client.Dispose();
        test.UntilReply(game.Lobby, "MATCH STATUS arena bob", ".*idle.*");
    }

    public static void AHandlerThatThrowsRejectsItsAssignment(Fixture test)
    {
        var game = new Game(test, test.Node()) { Kind = "faulty" };
        Assignment? failed = null;
        game.Client.Serve(game.Kind, "s1", assignment =>
        {
            if ((failed ??= assignment) == assignment)
                throw new FormatException();
            assignment.Accept();
        });
        var status = game.Queue("ann");
        Throws<FormatException>(() => test.Wait(status));
        Equal(test.Wait(failed!.Accept()), null);
        Equal((string?)test.Wait(status)["state"], "matched");
    }

    public static void AnAsyncHandlerThatThrowsIsReportedAndFreesItsRoom(Fixture test)
    {
        var game = new Game(test, test.Node()) { Kind = "faulty" };
        var calls = 0;
        async Task Play(Assignment assignment)
        {
            if (++calls == 1)
                throw new FormatException("before Accept");
            await assignment.Accept();
            if (calls == 2)
                throw new FormatException("after Accept");
        }
        game.Client.Serve(game.Kind, "s1", assignment => Play(assignment));
        _ = game.Queue("ann");
        test.UntilError("after Accept");
        Equal((string?)test.Wait(game.Queue("bob"))["state"], "matched");
        var errors = test.Errors.Where(error => error.Kind != ErrorKind.Connection);
        Equal(errors.Select(error => error.InnerException?.Message), ["before Accept", "after Accept"]);
    }

    public static void AnAssignmentThatExpiredBetweenPollsIsNotDelivered(Fixture test)
    {
        var node = test.Node();
        var game = new Game(test, node) { Kind = "paused" };
        using var paused = new HeadcountClient([node.Address], new() { NodeTimeout = Fixture.Timeout });
        paused.Error += test.Errors.Add;
        var delivered = 0;
        paused.Serve(game.Kind, "s1", _ => delivered++);
        test.UntilReply(game.Lobby, "INFO clients", ".*blocked_clients:2.*"); // Both servers offer.
        _ = game.Queue("ann");
        test.Wait(Task.Delay(TimeSpan.FromSeconds(10))); // a frame that outlasts the assignment
        paused.Poll();
        Equal(delivered, 0);
        test.UntilError("has expired");
    }

    public static void AServerMayBlockWhileItLoadsItsMap(Fixture test)
    {
        var game = new Game(test, test.Node());
        var status = game.Queue("ann");
        var assignment = game.Next();
        assignment.Extend();
        Thread.Sleep(TimeSpan.FromSeconds(8));
        game.Client.Poll();
        Equal(test.Wait(assignment.Accept())?.Id, (string?)test.Wait(status)["id"]);
    }

    public static void AMatchThatLoadsCountsOnceTowardsTheCapacity(Fixture test)
    {
        var game = new Game(test, test.Node());
        game.Server.SetCapacity(2);
        _ = game.Queue("ann");
        var loading = game.Next();
        loading.Extend();
        _ = game.Queue("bob");
        Equal(game.Next().Players, ["bob"]);
        Equal(test.Wait(loading.Accept())?.Id, loading.MatchId);
    }

    public static void AServerThatServesOnceGetsBackfillButNoSecondMatch(Fixture test)
    {
        var game = new Game(test, test.Node()) { Kind = "once", Seats = 2 };
        var calls = 0;
        ServerMatch? match = null;
        game.Client.ServeOnce(game.Kind, "once", async assignment =>
        {
            if (++calls == 1)
                assignment.Reject("it does not count");
            else
                match = await assignment.Accept();
        });
        test.Wait(Task.WhenAll(game.Queue("ann"), game.Queue("eve")));
        test.Until(() => match != null);
        test.Wait(match!.RemovePlayer("ann"));
        match.SetBackfill(true);
        Equal((string?)test.Wait(game.Queue("bob"))["id"], match.Id);

        _ = game.Queue("dan");
        var status = game.Queue("cat");
        test.Wait(match.Finish());
        test.Wait(Task.Delay(TimeSpan.FromSeconds(2))); // a process takes a while to exit
        game.Lobby.Serve(game.Kind, "other", assignment => assignment.Accept());
        Equal((string?)test.Wait(status)["address"], "other");
        Equal(calls, 3);
    }

    public static void AResultSurvivesAFrozenNode(Fixture test)
    {
        var first = test.Node();
        var game = new Game(test, first, test.Node($"SEEDS={first.ClusterAddress}"));
        var status = game.Queue("ann");
        var match = test.Wait(game.Next().Accept())!;
        test.Wait(status);
        first.Freeze();
        test.Wait(match.Finish("[3]"));
        Equal(test.Call(game.Lobby, $"MATCH RESULT arena {match.Id}"), "[3]");
    }

    /// <summary>A server with room for one match, and a lobby on the last node.</summary>
    private sealed class Game
    {
        private readonly Fixture test;
        private readonly Queue<Assignment> assignments = new();

        public Game(Fixture test, params Node[] nodes)
        {
            this.test = test;
            Lobby = test.Client(nodes[^1]);
            Client = test.Client(new() { NodeTimeout = TimeSpan.FromSeconds(3) }, nodes);
            Server = Client.Serve("arena", "s1", assignments.Enqueue);
        }

        public HeadcountClient Lobby { get; }
        public HeadcountClient Client { get; }
        public GameServer Server { get; }
        public string Kind { get; init; } = "arena";
        public int Seats { get; init; } = 1;

        public async Task<Dictionary<string, object?>> Queue(string player, object? attributes = null)
        {
            var pool = $$"""{"name": "solo", "seats": {{Seats}}}""";
            var ticket = $$"""{"players": [{{Json.Write(player)}}], "rating": 1500, "attributes": {{Json.Write(attributes)}}}""";
            while (true)
            {
                var status = Json.ReadObject((await Lobby.Send("MATCH", "QUEUE", Kind, "id", pool, ticket)).Text!);
                if ((string?)status["state"] is "matched" or "failed")
                    return status;
                await Task.Delay(100);
            }
        }

        public Assignment Next()
        {
            test.Until(() => assignments.Count > 0);
            return assignments.Dequeue();
        }
    }
}
