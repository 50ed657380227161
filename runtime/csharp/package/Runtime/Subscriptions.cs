#nullable enable
using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.Linq;
using System.Text;
using System.Threading;

namespace Headcount
{
    /// <summary>
    /// Pub/sub subscriptions. The worker's thread writes, and a second thread reads. That stops reading while too
    /// many messages wait for a poll, so the client drops none and the node's limit applies.
    /// </summary>
    internal sealed class Subscriptions : Worker
    {
        private const int MaxWaitingMessages = 4096;

        private readonly ConcurrentDictionary<string, Action<Reply>> handlers = new();
        private readonly HashSet<string> changed = new();
        private readonly SemaphoreSlim room = new(MaxWaitingMessages);
        private readonly Action<string> onSubscribed;

        public Subscriptions(Failover failover, EventQueue events, Action<string> onSubscribed)
            : base(failover, events) => this.onSubscribed = onSubscribed;

        public void Add(string channel, Action<Reply> handler) => Change(() =>
        {
            channel = AsReceived(channel);
            if (!handlers.TryAdd(channel, handler ?? throw new ArgumentNullException(nameof(handler))))
                throw new InvalidOperationException($"The channel \"{channel}\" has a handler. Unsubscribe first.");
            changed.Add(channel);
        });

        public void Remove(string channel) => Change(() =>
        {
            channel = AsReceived(channel);
            if (handlers.TryRemove(channel, out _))
                changed.Add(channel);
        });

        /// <summary>Half a surrogate pair, as in a truncated name, comes back from the node as U+FFFD.</summary>
        private static string AsReceived(string channel) => Encoding.UTF8.GetString(Resp.ToBytes(channel));

        protected override void Serve(Connection connection)
        {
            connection.SetTimeout(Failover.Heartbeat + Options.CommandTimeout);
            var unanswered = new ConcurrentQueue<object[]>();
            new Thread(() => Receive(connection, unanswered)) { IsBackground = true, Name = "headcount Messages" }.Start();
            lock (Gate)
                changed.UnionWith(handlers.Keys);
            while (!IsClosing)
            {
                var commands = new List<object[]> { new object[] { "PING" } };
                lock (Gate)
                {
                    foreach (var channel in changed)
                    {
                        // A new handler needs a new subscription, which for presences begins with a snapshot.
                        commands.Add(new object[] { "UNSUBSCRIBE", channel });
                        if (handlers.ContainsKey(channel))
                            commands.Add(new object[] { "SUBSCRIBE", channel });
                    }
                    changed.Clear();
                }
                commands.ForEach(unanswered.Enqueue);
                connection.Write(commands.Select(Resp.Encode));
                WaitForChange();
            }
        }

        private void Receive(Connection connection, ConcurrentQueue<object[]> unanswered)
        {
            try
            {
                while (true)
                {
                    var reply = connection.Read();
                    var type = reply.Items.FirstOrDefault()?.Text;
                    if (type != "message" && unanswered.TryDequeue(out var command) && reply.IsError)
                    {
                        var error = reply.ToException(string.Join(" ", command));
                        if (reply.NeedsAnotherNode)
                            throw error;
                        Events.Report(error);
                    }
                    if (type is "message" or "subscribe")
                    {
                        var channel = reply.Items[1].Text!;
                        var message = type == "message" ? reply.Items[2] : null;
                        room.Wait(connection.Session.Ended);
                        Events.Post(() => Deliver(channel, message));
                    }
                }
            }
            catch (Exception error)
            {
                if (!IsClosing)
                    connection.Session.End(error);
            }
        }

        private void Deliver(string channel, Reply? message)
        {
            room.Release();
            if (IsClosing || !handlers.TryGetValue(channel, out var handler))
                return;
            if (message == null)
                onSubscribed(channel);
            else
                handler(message);
        }
    }
}
