#nullable enable
using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>
    /// A lobby's or dedicated server's client of a headcount cluster. When its node fails, it restores its presences,
    /// entries, subscriptions, tickets and offers on another.
    /// </summary>
    /// <remarks>
    /// Any thread may call its methods, and only <see cref="Dispose"/> waits for the network. Handlers run and tasks
    /// complete in <see cref="Poll"/>, so the loop that polls must never wait for a task.
    /// <para>
    /// The client leaves a node that closes its connections, is silent, cannot serve, or is cut off from most of the
    /// cluster. An entry or presence that you remove during a failover stays visible until the nodes' <c>client_grace</c>
    /// ends. One that a node refuses is reported once, and retried until you remove it. An unanswered award, query,
    /// or answer to a ready check is repeated for up to <see cref="ClientOptions.CommandTimeout"/>, as after
    /// <c>TRYAGAIN</c>. A server's unanswered <c>Accept</c>, <c>Reject</c>, <c>RemovePlayer</c> or <c>Finish</c> is
    /// idempotent, and completes on the next node. The client also recovers if all nodes restart without their data.
    /// </para>
    /// </remarks>
    public sealed class HeadcountClient : IDisposable
    {
        private static readonly TimeSpan DisposeTimeout = TimeSpan.FromSeconds(5);

        private readonly EventQueue events;
        private readonly Failover failover;
        private readonly Entries entries;
        private readonly Commands commands;
        // These wait for other nodes, so a frozen one would delay the reads behind them.
        private readonly Commands atomicCommands;
        private readonly Subscriptions subscriptions;
        private readonly Tickets tickets;
        private readonly ConcurrentDictionary<string, Matchmaking> matchmaking = new();
        private readonly object gate = new();
        private readonly HashSet<(string Kind, string Address)> served = new();
        private volatile Worker[] workers;
        private bool isDisposed;

        /// <summary>Starts to connect in the background.</summary>
        /// <param name="nodes">The Redis ports as <c>host:port</c>, in the order in which to try them.</param>
        /// <param name="options">The password, TLS and timeouts.</param>
        public HeadcountClient(IEnumerable<string> nodes, ClientOptions? options = null)
        {
            options = (options ?? new ClientOptions()).CheckedCopy();
            events = new EventQueue(error => (Error ?? PrintError)(error), options.PollTimeout);
            failover = new Failover(nodes, options, events);
            entries = new Entries(failover, events, (topic, player) => (PresenceLost ?? ReportLoss)(topic, player));
            commands = new Commands(failover, events);
            subscriptions = new Subscriptions(failover, events, channel => Subscribed?.Invoke(channel));
            atomicCommands = new Commands(failover, events);
            tickets = new Tickets(failover, events, subscriptions);
            workers = new Worker[] { entries, commands, atomicCommands, tickets, subscriptions };
        }

        /// <summary>Reports every failure, also that of a task. Without a handler, it goes to standard error.</summary>
        public event Action<HeadcountException>? Error;

        /// <summary>
        /// Gives the topic and the player of a presence that a failover found with another server's metadata. Call
        /// <see cref="Track"/> again if the player is still connected here. Without a handler, it is an error.
        /// </summary>
        /// <remarks>The client treats its 32 previous metadata values as its own.</remarks>
        public event Action<string, string>? PresenceLost;

        /// <summary>Gives a channel whose messages now arrive. After a failover, some may have been missed.</summary>
        public event Action<string>? Subscribed;

        /// <summary>The <c>ip:port</c> of the node in use, or null while there is none.</summary>
        public string? Node => failover.Current?.Address.ToString();

        /// <summary>Runs handlers and completes tasks. If a handler throws, the rest wait for the next call.</summary>
        public void Poll()
        {
            foreach (var worker in workers)
                worker.Expire();
            events.Deliver();
        }

        /// <summary>
        /// Marks a player as present until the result is disposed. Each call is a presence of its own, so a lobby and
        /// a match can track the same player.
        /// </summary>
        public PresenceSession TrackSession(string topic, string player, string meta = "") => new(entries, topic, player, meta);

        /// <summary>
        /// Moves a player to this server, or replaces the metadata, which must identify this server. It takes the
        /// presence from any other process that has called this method; <see cref="TrackSession"/> does not.
        /// </summary>
        /// <remarks>
        /// The other process must still call <see cref="Untrack"/>, or it can restore its presence after a failover.
        /// </remarks>
        public void Track(string topic, string player, string meta) =>
            entries.Set(new Slot(SlotType.Presence, topic, player), meta);

        /// <summary>Ends a presence, unless another server has taken it over.</summary>
        public void Untrack(string topic, string player) => entries.Remove(new Slot(SlotType.Presence, topic, player));

        /// <summary>Returns a topic's presences, sorted by player.</summary>
        public Task<IReadOnlyList<Presence>> Presences(string topic) => commands.SendIdempotent(Presence.ListOf, "PRESENCES", topic);

        /// <summary>Returns a player's presences in a topic. A player who is offline has none.</summary>
        public Task<IReadOnlyList<Presence>> PresencesOf(string topic, string player) =>
            commands.SendIdempotent(Presence.ListOf, "PRESENCEOF", topic, player);

        /// <summary>Returns the number of players in a topic.</summary>
        public Task<int> CountPlayers(string topic) =>
            commands.SendIdempotent(reply => (int)reply.Items[0].Integer, "PRESENCECOUNT", topic);

        /// <summary>Watches a topic until the result is disposed. After a failover, it reports what has changed meanwhile.</summary>
        /// <param name="topic">The topic, of up to about 100,000 presences.</param>
        /// <param name="onChange">
        /// Gets a player and all its presences: first for everyone present, then after each change. With none, the
        /// player has left.
        /// </param>
        public IDisposable WatchPresences(string topic, Action<string, IReadOnlyList<Presence>> onChange)
        {
            if (onChange == null)
                throw new ArgumentNullException(nameof(onChange));
            var roster = new Roster();
            return subscriptions.Listen($"headcount:presence:{topic}", (message, post) =>
            {
                foreach (var (player, presences) in roster.Apply(message.Text!))
                    post(() => onChange(player, presences));
            });
        }

        /// <summary>Returns the queues of a kind of match, which <c>Serve</c> fills.</summary>
        public Matchmaking Matchmaking(string kind) =>
            matchmaking.GetOrAdd(kind, _ => new Matchmaking(kind, tickets, commands, atomicCommands, subscriptions, events));

        /// <summary>Returns the leaderboard with this key.</summary>
        public Leaderboard Leaderboard(string key) => new(commands, atomicCommands, key);

        /// <summary>Sets a string that disappears with this client. No other process should write it.</summary>
        public void OwnString(string key, string value) => entries.Set(new Slot(SlotType.String, key), value);

        /// <summary>Like <see cref="OwnString"/>, for a field of a hash.</summary>
        public void OwnField(string key, string field, string value) =>
            entries.Set(new Slot(SlotType.Field, key, field), value);

        /// <summary>Like <see cref="OwnString"/>, for a member of a sorted set.</summary>
        public void OwnScore(string key, string member, double score) =>
            entries.Set(new Slot(SlotType.Score, key, member), Json.Write(score));

        /// <summary>Adds a member to a set, where it stays while it has any owner.</summary>
        public void OwnMember(string key, string member) => entries.Set(new Slot(SlotType.Member, key, member), "");

        /// <summary>Removes the string, or all fields or members, that this client owns under a key.</summary>
        public void Disown(string key) => entries.RemoveKey(key);

        /// <summary>Removes a field or member that this client owns.</summary>
        public void Disown(string key, string name)
        {
            foreach (var type in new[] { SlotType.Field, SlotType.Member, SlotType.Score })
                entries.Remove(new Slot(type, key, name));
        }

        /// <summary>Offers this server to the matchmaking queues of a kind.</summary>
        /// <param name="kind">The kind for which players queue.</param>
        /// <param name="address">Tells players where to connect. It must be unique.</param>
        /// <param name="onAssignment">
        /// Accepts or rejects each assignment, at once or in a later frame. If it throws, the assignment is rejected,
        /// or the match that it has started ends.
        /// </param>
        /// <param name="capacity">The number of simultaneous matches.</param>
        /// <param name="attributes">Restricts the server to matches with these values, or with one in a list.</param>
        public GameServer Serve(
            string kind, string address, Action<Assignment> onAssignment, int capacity = 1,
            Dictionary<string, object>? attributes = null)
        {
            if (onAssignment == null)
                throw new ArgumentNullException(nameof(onAssignment));
            Task Handle(Assignment assignment)
            {
                onAssignment(assignment);
                return Task.CompletedTask;
            }
            return Serve(kind, address, Handle, capacity, attributes);
        }

        /// <summary>
        /// Offers this server with an asynchronous handler. If its task fails, <see cref="Error"/> reports that, and
        /// the assignment is rejected, or the match that it has started ends.
        /// </summary>
        public GameServer Serve(
            string kind, string address, Func<Assignment, Task> onAssignment, int capacity = 1,
            Dictionary<string, object>? attributes = null) =>
            Start(new Offers(failover, events, kind, address, attributes, onAssignment), kind, address, capacity);

        /// <summary>
        /// Like <c>Serve</c>, for a process that hosts one match and then exits. When that match ends, the capacity
        /// becomes zero, so that the process gets no second match while it exits. An assignment that starts no match
        /// does not count.
        /// </summary>
        public GameServer ServeOnce(
            string kind, string address, Func<Assignment, Task> onAssignment, Dictionary<string, object>? attributes = null) =>
            Start(new Offers(failover, events, kind, address, attributes, onAssignment) { ServesOnce = true }, kind, address, 1);

        private GameServer Start(Offers offers, string kind, string address, int capacity)
        {
            lock (gate)
            {
                if (isDisposed)
                    throw new ObjectDisposedException(nameof(HeadcountClient));
                if (served.Contains((kind, address)))
                    throw new InvalidOperationException($"\"{address}\" already serves \"{kind}\". Use SetCapacity.");
                offers.SetCapacity(capacity);
                served.Add((kind, address));
                workers = workers.Append(offers).ToArray();
            }
            return new GameServer(offers);
        }

        /// <summary>Receives a channel's messages. A channel has at most one handler.</summary>
        /// <remarks>Patterns are not supported.</remarks>
        public void Subscribe(string channel, Action<Reply> onMessage) => subscriptions.Add(channel, onMessage);

        /// <summary>Removes a channel's handler.</summary>
        public void Unsubscribe(string channel) => subscriptions.Remove(channel);

        /// <summary>Publishes a string or a byte[], at most once.</summary>
        public Task Publish(string channel, object message) => Send("PUBLISH", channel, message);

        /// <summary>Sends a command of strings, numbers and byte arrays, at most once.</summary>
        /// <remarks>
        /// Only this method and <see cref="Publish"/> keep their order. Entries, subscriptions, tickets, awards, each
        /// offer and the health check have their own connections, so a command or a query can overtake a
        /// <see cref="Track"/>. A blocking command such as BLPOP delays every later <c>Publish</c>, <c>Send</c> and
        /// query, so give it a client of its own. SELECT is refused, like MULTI.
        /// </remarks>
        /// <returns>The reply. The task fails with a <see cref="HeadcountException"/>.</returns>
        /// <exception cref="ArgumentException">The command would change its connection, as MULTI does.</exception>
        public Task<Reply> Send(params object[] command) => commands.Send(command);

        /// <summary>
        /// Sends waiting commands, cancels tickets, ends running matches and removes this client's entries, for up to
        /// five seconds. Then it completes all tasks, so call it on the thread that polls.
        /// </summary>
        /// <remarks>
        /// It cancels a waiting ticket by calling <c>Cancel</c> for its first player. Later calls, even
        /// <see cref="Untrack"/> or <c>Finish</c>, throw <see cref="ObjectDisposedException"/>.
        /// </remarks>
        public void Dispose()
        {
            lock (gate)
            {
                if (isDisposed)
                    return;
                isDisposed = true;
            }
            var closing = Stopwatch.StartNew();
            failover.Close();
            foreach (var worker in workers)
                worker.Close();
            foreach (var worker in workers)
                worker.Join(DisposeTimeout - closing.Elapsed);
            failover.Stop();
            foreach (var worker in workers)
            {
                worker.Join(DisposeTimeout); // Its socket is closed, so it stops at once.
                worker.Abandon();
            }
            events.Deliver();
        }

        private void ReportLoss(string topic, string player) => events.Report(new HeadcountException(
            ErrorKind.Refused, $"Another server now tracks \"{player}\" in \"{topic}\". Handle PresenceLost."));

        private static void PrintError(HeadcountException error) => Console.Error.WriteLine($"headcount: {error.Message}");
    }
}
