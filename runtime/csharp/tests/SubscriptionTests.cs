static class SubscriptionTests
{
    public static void SubscriptionsAreRestored(Fixture test)
    {
        var first = test.Node();
        var client = test.Client(first, test.Node());
        var received = new List<string?>();
        client.Subscribed += channel => client.Publish(channel, received.Count);
        client.Subscribe("chat", message => received.Add(message.Text));
        Throws<InvalidOperationException>(() => client.Subscribe("chat", _ => { }));
        test.Until(() => received.Count == 1);
        first.Kill();
        test.Until(() => received.Count == 2);
        Equal(received, ["0", "1"]);
        client.Unsubscribe("chat");
        test.UntilReply(client, "PUBSUB NUMSUB chat", "chat 0");
    }

    public static void AChannelWithHalfAnEmojiGetsItsMessages(Fixture test)
    {
        var channel = "ann🎲"[..4];
        var client = test.Client(test.Node());
        var received = new TaskCompletionSource<Reply>();
        client.Subscribed += _ => client.Publish(channel, "hello");
        client.Subscribe(channel, received.SetResult);
        Equal(test.Wait(received.Task).Text, "hello");
        client.Unsubscribe(channel);
        test.UntilReply(client, $"PUBSUB NUMSUB {channel}", ".* 0");
    }

    public static void EachHandlerOfPresencesGetsASnapshot(Fixture test)
    {
        const string channel = "headcount:presence:players";
        var client = test.Client(test.Node());
        for (var round = 0; round < 2; round++)
        {
            var first = new TaskCompletionSource<Reply>();
            client.Subscribe(channel, first.SetResult);
            Equal(test.Wait(first.Task).Text!.Contains("\"snapshot\":true"), true);
            client.Unsubscribe(channel);
        }
    }

    public static void APausedGameAndAHandlerThatThrowsLoseNoMessage(Fixture test)
    {
        var node = test.Node();
        using var client = new HeadcountClient([node.Address], new() { NodeTimeout = Fixture.Timeout });
        var received = new List<int>();
        client.Subscribe("chat", message => received.Add((int)message.Integer));
        var publisher = test.Client(node);
        test.UntilReply(publisher, "PUBSUB NUMSUB chat", "chat 1");
        publisher.Publish("chat", "not a number");
        var numbers = Enumerable.Range(0, 5000);
        test.Wait(Task.WhenAll(numbers.Select(number => publisher.Publish("chat", number))));
        bool Poll()
        {
            var before = received.Count;
            client.Poll();
            Equal(received.Count - before <= 4096, true);
            return received.Count == 5000;
        }
        Throws<FormatException>(() => test.Until(Poll));
        test.Until(Poll);
        Equal(received, numbers);
    }
}
