static class LobbyTests
{
    private static readonly MatchPool Duel = new("duel", 2);

    public static void APartyGetsItsMatchAndEachMemberIsTold(Fixture test)
    {
        const string kind = "a:b%";
        var first = test.Node();
        var leader = test.Client(first).Matchmaking(kind);
        var member = test.Client(test.Node($"SEEDS={first.ClusterAddress}")).Matchmaking(kind);
        var statuses = new List<MatchStatus>();
        member.Follow("bob", statuses.Add);
        test.Until(() => statuses.Count > 0);
        var pool = new MatchPool("co-op", 4)
        {
            Teams = 1,
            Equal = { "mode" },
            Overlapping = { "region" },
            Widening = (10, 5),
            MaxTolerance = 100,
            MinPlayers = (2, TimeSpan.FromMilliseconds(100)),
            ReadyCheck = TimeSpan.FromMinutes(5),
            IsExclusive = true,
        };
        var ticket = leader.Queue(pool, ["ann", "bob"], 1500, new() { ["mode"] = "raid", ["region"] = new[] { "eu" } });
        test.Until(() => statuses[^1].State == MatchState.Queued);
        Equal(statuses[^1].Pool, "co-op");

        ServerMatch? match = null;
        test.Client(first).Serve(kind, "s1", async assignment => match = await assignment.Accept(player => $"token of {player}"));
        test.Until(() => statuses[^1].State == MatchState.ReadyCheck);
        Equal(statuses[^1].TimeLeft > TimeSpan.Zero, true);
        test.Until(() => test.Wait(leader.Accept("ann")) & test.Wait(member.Accept("bob")));
        var found = test.Wait(ticket);
        test.Until(() => match != null && statuses[^1].State == MatchState.Matched);
        Equal((found.State, found.MatchId, found.Address), (MatchState.Matched, match!.Id, "s1"));
        Equal(found.Teams, [["ann", "bob"]]);
        Equal(found.Attributes["mode"], "raid");
        Equal(found.Reservations["ann"], "token of ann");
        Equal(statuses[^1].Reservations.Values, ["token of bob"]);

        test.Wait(match.Finish("""{"score":3}"""));
        test.Until(() => statuses[^1].ResultJson == """{"score":3}""");
        Equal(test.Wait(leader.Status("ann")).State, MatchState.Finished);
        Equal(test.Errors.Count(error => error.Kind != ErrorKind.Connection), 0);
    }

    public static void CallsForAPlayerTakeEffectInOrder(Fixture test)
    {
        var client = test.Client(test.Node());
        var cancelled = Enumerable.Range(0, 5)
            .Select(_ => (Ticket: client.Matchmaking("arena").Queue(Duel, "ann"), Call: client.Matchmaking("arena").Cancel("ann")))
            .ToArray();
        var arena = client.Matchmaking("arena");
        var last = arena.Queue(Duel, ["ann", "bob"]);
        foreach (var (ticket, call) in cancelled)
            Equal((test.Wait(ticket).State, test.Wait(call)), (MatchState.Cancelled, true));
        client.Serve("arena", "s1", assignment => assignment.Accept());
        Equal(test.Wait(last).State, MatchState.Matched);
        Equal(test.Errors.Count(error => error.Kind != ErrorKind.Connection), 0);
    }

    public static void ATicketCanBeReplacedDeclinedOrRefused(Fixture test)
    {
        var client = test.Client(test.Node());
        var arena = client.Matchmaking("arena");
        Throws<ArgumentException>(() => arena.Queue(Duel, []));
        Equal(test.Fails(arena.Queue(Duel, ["ann", "bob", "cat"])).Kind, ErrorKind.Refused);
        var replaced = arena.Queue(Duel, "ann");
        test.UntilReply(client, "MATCH STATS arena duel", ".*\"players\":1.*");
        _ = arena.Queue(Duel, "ann");
        Equal(test.Wait(replaced).State, MatchState.Replaced);

        Equal(test.Fails(arena.Queue(new MatchPool("duel", 3), "bob")).Kind, ErrorKind.Refused);
        Equal(test.Wait(arena.Status("bob")).Refusal != null, true);

        client.Serve("arena", "s1", assignment => assignment.Accept());
        var declined = test.Wait(arena.Queue(new MatchPool("solo", 1) { ReadyCheck = TimeSpan.FromMilliseconds(200) }, "cat"));
        Equal(declined.State, MatchState.Declined);
        Equal(declined.Players, ["cat"]);
    }

    public static void TicketsAndAwardsSurviveAFrozenNodeAndALongWait(Fixture test)
    {
        var first = test.Node();
        var second = test.Node($"SEEDS={first.ClusterAddress}");
        var options = new ClientOptions { NodeTimeout = TimeSpan.FromSeconds(3), CommandTimeout = Fixture.Timeout };
        var lobby = test.Client(options, first, second);
        var server = test.Client(second);
        var players = Enumerable.Range(0, 300).Select(number => $"p{number}").ToArray();
        var pool = new MatchPool("raid", 100);
        var tickets = Array.ConvertAll(players, player => lobby.Matchmaking("arena").Queue(pool, player));
        var followed = MatchState.Idle;
        lobby.Matchmaking("arena").Follow("p0", status => followed = status.State);
        test.UntilReply(server, "MATCH STATS arena raid", ".*\"players\":300.*");
        test.Wait(lobby.Leaderboard("wins").Award("ann", "m1", 1));

        first.Freeze();
        var award = lobby.Leaderboard("wins").Award("ann", "m2", 2);
        test.Wait(Task.Delay(TimeSpan.FromSeconds(12))); // longer than a node keeps a ticket that is not renewed
        Equal(test.Wait(award), 3);
        var started = new List<string>();
        server.Serve("arena", "s1", async assignment =>
        {
            if (await assignment.Accept() != null)
                started.AddRange(assignment.Players);
        }, capacity: 9);
        Equal(tickets.Select(ticket => test.Wait(ticket).MatchId).Distinct().Count(), 3);
        test.Until(() => started.Count >= 300 && followed == MatchState.Matched);
        Equal(started.OrderBy(it => it), players.OrderBy(it => it));
    }

    public static void ALoadingMatchAndItsPlayersStatusSurviveACrashOfTheLobbysNode(Fixture test)
    {
        var first = test.Node();
        var second = test.Node($"SEEDS={first.ClusterAddress}");
        var lobby = test.Client(new ClientOptions { NodeTimeout = Fixture.Timeout, CommandTimeout = Fixture.Timeout }, first, second);
        var server = test.Client(second);
        var assignments = new List<Assignment>();
        server.Serve("arena", "s1", assignment =>
        {
            assignment.Extend();
            assignments.Add(assignment);
        });
        var ticket = lobby.Matchmaking("arena").Queue(Duel, ["ann", "bob"]);
        test.Until(() => assignments.Count > 0);
        var states = new List<MatchState>();
        server.Matchmaking("arena").Follow("bob", status => states.Add(status.State));
        test.Until(() => states.Count > 0);

        first.Kill();
        test.Wait(Task.Delay(TimeSpan.FromSeconds(15))); // the map loads while the matchmaker fails over
        Equal(states, [MatchState.Queued]);
        Equal(test.Wait(assignments[0].Accept())?.Id, assignments[0].MatchId);
        Equal(test.Wait(ticket).MatchId, assignments.Single().MatchId);
    }

    public static void DuringAnOutageTicketsAndAwardsFailAfterCommandTimeout(Fixture test)
    {
        var node = test.Node();
        var options = new ClientOptions { NodeTimeout = 2 * Fixture.Timeout, CommandTimeout = TimeSpan.FromSeconds(8) };
        var client = test.Client(options, node);
        var arena = client.Matchmaking("arena");
        var sent = arena.Queue(Duel, "ann");
        test.Until(() => test.Wait(arena.Status("ann")).State == MatchState.Queued);
        test.Wait(client.Leaderboard("wins").Award("ann", "m1", 1));
        node.Freeze();
        Equal(test.Fails(client.Leaderboard("wins").Award("ann", "m2", 1)).Kind is ErrorKind.OutcomeUnknown or ErrorKind.NotSent, true);
        Equal(test.Fails(sent).Kind, ErrorKind.OutcomeUnknown);
        node.Kill();
        test.Until(() => client.Node == null);
        var unsent = arena.Queue(Duel, "bob");
        Equal(test.Fails(arena.Cancel("bob")).Kind, ErrorKind.NotSent);
        Equal(test.Fails(unsent).Kind, ErrorKind.NotSent);
    }

    public static void AHungLobbyLosesItsTicketsAndADisposedOneCancelsThem(Fixture test)
    {
        var node = test.Node();
        var reader = test.Client(node);
        var options = new ClientOptions { NodeTimeout = Fixture.Timeout, CommandTimeout = TimeSpan.FromSeconds(5) };
        options.PollTimeout = TimeSpan.FromSeconds(1);
        using var hung = new HeadcountClient([node.Address], options);
        hung.Error += test.Errors.Add;
        var lost = hung.Matchmaking("arena").Queue(Duel, "ann");
        test.UntilReply(reader, "MATCH STATUS arena ann", ".*queued.*");
        hung.Poll();
        test.UntilReply(reader, "MATCH STATUS arena ann", ".*idle.*");
        hung.Poll();
        Equal(test.Fails(lost).Kind, ErrorKind.OutcomeUnknown);

        var lobby = test.Client(node);
        var ticket = lobby.Matchmaking("arena").Queue(Duel, "bob");
        test.UntilReply(reader, "MATCH STATS arena duel", ".*\"players\":1.*");
        lobby.Dispose();
        Equal(ticket.IsCompleted, true);
        Equal(test.Call(reader, "MATCH STATUS arena bob"), """{"state":"idle"}""");
    }

    public static void AWatchReportsWhatChangedDuringAFailover(Fixture test)
    {
        // The nodes form no cluster.
        var first = test.Node();
        var second = test.Node();
        var client = test.Client(first, second);
        var both = test.Client(first);
        var other = test.Client(second);
        foreach (var game in new[] { both, other })
            game.Track("players", "stays", "s1");
        both.Track("players", "leaves", "s1");
        other.Track("players", "arrives", "s2");
        test.UntilReply(both, "PRESENCECOUNT players", "2 2");
        test.UntilReply(other, "PRESENCECOUNT players", "2 2");
        var changes = new List<string>();
        var watch = client.WatchPresences("players", (player, all) => changes.Add($"{player}:{string.Concat(all.Select(it => it.Meta))}"));
        void Expect(params string[] expected)
        {
            test.Until(() => changes.Count >= expected.Length);
            Equal(changes.OrderBy(it => it).ToArray(), expected);
            changes.Clear();
        }
        Expect("leaves:s1", "stays:s1");
        var seen = 0;
        client.WatchPresences("players", (_, _) => seen++);
        test.Until(() => seen == 2);
        first.Kill();
        Expect("arrives:s2", "leaves:");

        var session = other.TrackSession("players", "arrives", "s2");
        Expect("arrives:s2s2");
        Equal(test.Wait(client.PresencesOf("players", "arrives")).Select(it => it.Meta), ["s2", "s2"]);
        Equal(test.Wait(client.Presences("players")).Select(it => it.Player), ["arrives", "arrives", "stays"]);
        Equal(test.Wait(client.CountPlayers("players")), 2);
        other.Track("players", "stays", "away");
        Expect("stays:away");

        watch.Dispose();
        seen = 0;
        session.Dispose();
        test.Until(() => seen == 1);
        Expect();
    }

    public static void AwardsCountOnceAndEqualScoresShareARank(Fixture test)
    {
        foreach (var mode in new[] { "local", "primary" })
        {
            var client = test.Client(test.Node($"RESP_MODE={mode}"));
            var wins = client.Leaderboard("wins");
            foreach (var (player, points) in new[] { ("bob", 5), ("ann", 5), ("cat", 1), ("cat", 1), ("dan", long.MaxValue) })
                Equal(test.Wait(wins.Award(player, "m1", points)), points);
            Equal(test.Fails(wins.Award("dan", "m2", 1)).Kind, ErrorKind.Refused);
            test.Call(client, "ZADD wins 2.5 eve -inf fay");
            string[] Show(params LeaderboardEntry[] entries) => Array.ConvertAll(entries, it => $"{it.Rank} {it.Player} {it.Points}");
            Equal(Show([.. test.Wait(wins.Top(4))]), [$"1 dan {long.MaxValue}", "2 ann 5", "2 bob 5", "4 eve 3"]);
            Equal(Show([.. test.Wait(wins.Among(["fay", "nobody", "cat", "cat"]))]), ["1 cat 1", $"2 fay {long.MinValue}"]);
            Equal(test.Wait(wins.Among([])).Count, 0);
            Equal(Show(test.Wait(wins.Find("bob"))!), ["2 bob 5"]);
            Equal(test.Wait(wins.Find("eve"))!.Score, 2.5);
            Equal(test.Wait(wins.Find("nobody")), null);
            Throws<ArgumentException>(() => wins.Top(0));
        }
    }

    public static void AnAwardIsRepeatedAfterTemporaryErrorsUntilCommandTimeout(Fixture test)
    {
        var replies = new Queue<string>(["-TRYAGAIN later", "-ERR the outcome is unknown", ":7", "-ERR the outcome is unknown"]);
        using var node = new MockNode(_ => replies.TryDequeue(out var reply) ? reply : "-TRYAGAIN later");
        var wins = test.Client(new() { NodeTimeout = Fixture.Timeout }, [node.Address]).Leaderboard("wins");
        Equal(test.Wait(wins.Award("ann", "m1", 7)), 7);
        Equal(test.Errors.Count, 0);
        var options = new ClientOptions { NodeTimeout = Fixture.Timeout, CommandTimeout = TimeSpan.FromSeconds(8) };
        wins = test.Client(options, [node.Address]).Leaderboard("wins");
        Equal(test.Fails(wins.Award("ann", "m2", 7)).Kind, ErrorKind.OutcomeUnknown);
        Equal(test.Fails(wins.Award("ann", "m3", 7)).Code, "TRYAGAIN");
    }
}
