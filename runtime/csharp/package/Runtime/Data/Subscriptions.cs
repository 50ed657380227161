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

        private readonly ConcurrentDictionary<string, Listener[]> listeners = new();
        // Those of Subscribe, which allows one for each channel.
        private readonly Dictionary<string, Listener> handlers = new();
        private readonly HashSet<string> changed = new();
        private readonly SemaphoreSlim room = new(MaxWaitingMessages);
        private readonly Action<string> onSubscribed;
        private Thread? receiver;

        public Subscriptions(Failover failover, EventQueue events, Action<string> onSubscribed)
            : base(failover, events) => this.onSubscribed = onSubscribed;

        public void Add(string channel, Action<Reply> handler) => Change(() =>
        {
            channel = AsReceived(channel);
            if (handler == null)
                throw new ArgumentNullException(nameof(handler));
            if (handlers.ContainsKey(channel))
                throw new InvalidOperationException($"The channel \"{channel}\" has a handler. Unsubscribe first.");
            handlers[channel] = Listen(channel, (message, post) => post(() => handler(message)), () => onSubscribed(channel));
        });

        public void Remove(string channel) => Change(() =>
        {
            if (handlers.Remove(AsReceived(channel), out var listener))
                listener.Dispose();
        });

        /// <param name="channel">The channel, which may have other listeners.</param>
        /// <param name="receive">Runs on the reading thread, and posts what is to run in a poll.</param>
        /// <param name="onConfirmed">Runs in a poll, each time that a node has confirmed the subscription.</param>
        public Listener Listen(string channel, Action<Reply, Action<Action>> receive, Action? onConfirmed = null)
        {
            var listener = new Listener(this, AsReceived(channel), receive, onConfirmed);
            Change(() =>
            {
                listeners[listener.Channel] = ListenersOf(listener.Channel).Append(listener).ToArray();
                changed.Add(listener.Channel);
            });
            return listener;
        }

        private void Remove(Listener listener) => ChangeUnlessClosing(() =>
        {
            var others = Array.FindAll(ListenersOf(listener.Channel), it => it != listener);
            if (others.Length > 0)
                listeners[listener.Channel] = others;
            else if (listeners.TryRemove(listener.Channel, out _))
                changed.Add(listener.Channel);
        });

        private Listener[] ListenersOf(string channel) =>
            listeners.TryGetValue(channel, out var found) ? found : Array.Empty<Listener>();

        /// <summary>Half a surrogate pair, as in a truncated name, comes back from the node as U+FFFD.</summary>
        private static string AsReceived(string channel) => Encoding.UTF8.GetString(Resp.ToBytes(channel));

        protected override void Serve(Connection connection)
        {
            connection.SetTimeout(Failover.Heartbeat + Options.CommandTimeout);
            var unanswered = new ConcurrentQueue<object[]>();
            // The last node's messages must not follow the snapshots of this one.
            receiver?.Join();
            receiver = new Thread(() => Receive(connection, unanswered)) { IsBackground = true, Name = "headcount Messages" };
            receiver.Start();
            lock (Gate)
                changed.UnionWith(listeners.Keys);
            while (!IsClosing)
            {
                var commands = new List<object[]> { new object[] { "PING" } };
                lock (Gate)
                {
                    foreach (var channel in changed)
                    {
                        // A new listener needs a new subscription, which for presences begins with a snapshot.
                        commands.Add(new object[] { "UNSUBSCRIBE", channel });
                        if (listeners.ContainsKey(channel))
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
                        room.Wait(connection.Session.Ended);
                        foreach (var listener in ListenersOf(reply.Items[1].Text!))
                        {
                            if (type == "message")
                                listener.Receive(reply.Items[2]);
                            else
                                listener.Confirm();
                        }
                        Events.Post(() => room.Release());
                    }
                }
            }
            catch (Exception error)
            {
                if (!IsClosing)
                    connection.Session.End(error);
            }
        }

        /// <summary>One use of a channel. Nothing that it has posted runs after it is disposed.</summary>
        public sealed class Listener : IDisposable
        {
            private readonly Subscriptions owner;
            private readonly Action<Reply, Action<Action>> receive;
            private readonly Action? onConfirmed;
            private volatile bool isDisposed;

            public Listener(Subscriptions owner, string channel, Action<Reply, Action<Action>> receive, Action? onConfirmed) =>
                (this.owner, Channel, this.receive, this.onConfirmed) = (owner, channel, receive, onConfirmed);

            public string Channel { get; }

            public void Receive(Reply message)
            {
                try
                {
                    receive(message, Post);
                }
                catch (Exception error)
                {
                    var text = $"A message on \"{Channel}\" is invalid. Only the nodes may publish there.";
                    owner.Events.Report(new HeadcountException(ErrorKind.Refused, text, cause: error));
                }
            }

            public void Confirm() => Post(() => onConfirmed?.Invoke());

            private void Post(Action action) => owner.Events.Post(() =>
            {
                if (!isDisposed && !owner.IsClosing)
                    action();
            });

            public void Dispose()
            {
                isDisposed = true;
                owner.Remove(this);
            }
        }
    }
}
