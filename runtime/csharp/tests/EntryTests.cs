// The nodes of these tests form no cluster, so the second has only what the client restores.
static class EntryTests
{
    public static void EachTypeIsRestoredAndRemoved(Fixture test)
    {
        var first = test.Node();
        var client = test.Client(first, test.Node());
        client.Track("players", "ann", "s1");
        client.OwnString("string", "a");
        client.OwnField("hash", "a", "b");
        client.OwnMember("set", "a");
        client.OwnScore("scores", "a", 1.5);
        void UntilWritten()
        {
            test.UntilReply(client, "PRESENCES players", @"ann s1 \S+");
            test.UntilReply(client, "GET string", "a");
            test.UntilReply(client, "HGETALL hash", "a b");
            test.UntilReply(client, "SMEMBERS set", "a");
            test.UntilReply(client, "ZSCORE scores a", @"1\.5");
        }
        UntilWritten();
        first.Kill();
        UntilWritten();

        client.Untrack("players", "ann");
        client.Disown("string");
        client.Disown("hash");
        foreach (var key in new[] { "set", "scores" })
            client.Disown(key, "a");
        test.UntilReply(client, "EXISTS string hash set scores", "0");
        test.UntilReply(client, "PRESENCES players", "");
    }

    public static void AFailoverReplacesOldValuesButTakesNoPlayerBack(Fixture test)
    {
        var first = test.Node();
        var second = test.Node();
        var client = test.Client(first, second);
        var lost = new List<string>();
        client.PresenceLost += (_, player) => lost.Add(player);
        client.OwnString("load", "new");
        client.Track("players", "moved", "s1");
        for (var level = 0; level <= 33; level++)
        {
            client.Track("players", "recent", $"s1:{level}");
            client.Track("players", "stale", $"s1:{level}");
            test.UntilReply(client, "PRESENCES players", $"moved .* recent s1:{level} .* stale s1:{level} .*");
        }
        var other = test.Client(second);
        other.OwnString("load", "old");
        other.Track("players", "moved", "s2");
        other.Track("players", "recent", "s1:1");
        other.Track("players", "stale", "s1:0"); // Only 32 earlier values are recognised.
        test.UntilReply(other, "PRESENCES players", "moved .* recent .* stale .*");

        first.Kill();
        test.Until(() => lost.Count == 2);
        Equal(lost.OrderBy(it => it).ToArray(), ["moved", "stale"]);
        test.UntilReply(other, "PRESENCES players", "moved s2 .* recent s1:33 .*");
        test.UntilReply(other, "GET load", "new");
        client.Track("players", "moved", "s1");
        test.UntilReply(other, "PRESENCES players", "moved s1 .*");
    }

    public static void APlayerStaysInTheLobbyWhenItsMatchEnds(Fixture test)
    {
        var first = test.Node();
        var second = test.Node();
        var lobby = test.Client(first, second);
        var server = test.Client(first, second);
        var inLobby = lobby.TrackSession("players", "ann", "lobby");
        var inMatch = server.TrackSession("players", "ann", "s1");
        test.UntilReply(lobby, "PRESENCECOUNT players", "1 2");
        inLobby.SetMeta("away");
        first.Kill();
        var reader = test.Client(second);
        test.UntilReply(reader, "PRESENCECOUNT players", "1 2");

        inMatch.Dispose();
        test.UntilReply(reader, "PRESENCES players", @"ann away \S+");
        Throws<ObjectDisposedException>(() => inMatch.SetMeta("again"));
        lobby.Dispose();
        inLobby.Dispose();
        test.UntilReply(reader, "PRESENCES players", "");
        Equal(test.Errors.Count(error => error.Kind != ErrorKind.Connection), 0);
    }

    public static void ARefusedEntryIsReportedOnceAndWrittenWhenThereIsRoom(Fixture test)
    {
        var client = test.Client(test.Node("RESP_MAX_OWNED_ENTRIES=600"));
        for (var member = 0; member < 600; member++)
            client.OwnMember("set", $"{member}");
        test.UntilReply(client, "SCARD set", "600");
        client.OwnString("extra", "1");
        test.UntilReply(client, "INFO stats", @".*total_error_replies:([3-9]|\d\d).*");
        client.Disown("set", "0");
        test.UntilReply(client, "GET extra", "1");
        Equal(test.Errors.Single().Message.Contains("max_owned_entries"), true);
    }

    public static void DisposeSendsWaitingCommandsAndRemovesEntries(Fixture test)
    {
        var node = test.Node("RESP_MODE=primary");
        var client = test.Client(node);
        client.OwnString("owned", "1");
        test.UntilReply(client, "GET owned", "1");
        var last = client.Send("SET", "plain", 1);
        client.Dispose();
        Equal(last.IsCompletedSuccessfully, true);
        Equal(test.Call(test.Client(node), "KEYS *"), "plain");
        Equal(test.Errors.Count, 0);
    }
}
