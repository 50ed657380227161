#nullable enable
using System;
using System.Collections.Generic;
using System.Linq;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>The players' side of the matchmaking of one kind. Its calls take effect in order for each player.</summary>
    public sealed class Matchmaking
    {
        private readonly string kind;
        private readonly Tickets tickets;
        private readonly Commands reads;
        private readonly Commands atomicCommands;
        private readonly Subscriptions subscriptions;
        private readonly EventQueue events;
        // Tickets and cancellations use different connections, so each waits for its players' previous call.
        private readonly Dictionary<string, Task> latestCalls = new();

        internal Matchmaking(
            string kind, Tickets tickets, Commands reads, Commands atomicCommands, Subscriptions subscriptions, EventQueue events) =>
            (this.kind, this.tickets, this.reads, this.atomicCommands, this.subscriptions, this.events) =
                (kind, tickets, reads, atomicCommands, subscriptions, events);

        /// <summary>Queues one player.</summary>
        public Task<MatchStatus> Queue(MatchPool pool, string player, int rating = 0, Dictionary<string, object>? attributes = null) =>
            Queue(pool, new[] { player }, rating, attributes);

        /// <summary>Queues a party. The client keeps its ticket alive, also through failovers.</summary>
        /// <remarks>
        /// In a failover the ticket keeps its place, but an assignment that is not yet accepted is withdrawn, and made
        /// again. If no node answers for the command timeout, or for a minute if that is shorter, the task fails with
        /// <see cref="ErrorKind.OutcomeUnknown"/>; <see cref="Status"/> then shows whether the party has a match.
        /// </remarks>
        /// <returns>
        /// The state <c>Matched</c>, <c>Cancelled</c>, <c>Declined</c> or <c>Replaced</c>. The task fails if the queue
        /// refuses the ticket, or no node answers within <see cref="ClientOptions.CommandTimeout"/>.
        /// </returns>
        public Task<MatchStatus> Queue(
            MatchPool pool, IEnumerable<string> party, int rating = 0, Dictionary<string, object>? attributes = null)
        {
            var players = party.ToArray();
            if (players.Length == 0 || players.Any(string.IsNullOrEmpty))
                throw new ArgumentException("A party needs at least one player, and each player a name.");
            var fields = new Dictionary<string, object?> { ["players"] = players, ["rating"] = rating, ["attributes"] = attributes };
            var ticket = new Tickets.Entry(
                Resp.Encode("MATCH", "QUEUE", kind, Guid.NewGuid().ToString("N"), pool.ToJson(), Json.Write(fields)),
                Resp.Encode("MATCH", "CANCEL", kind, players[0]));
            InOrder(players, earlier => tickets.Add(ticket, StatusChannel(players[0]), earlier));
            return ticket.Outcome.Task;
        }

        /// <summary>Takes a player's party out of all queues of this kind, or declines its ready check.</summary>
        /// <returns>False if the player is not waiting, or no longer when the client repeats the command.</returns>
        public Task<bool> Cancel(string player) => Answer("CANCEL", player);

        /// <summary>Accepts a player's ready check. Returns false if none is in progress.</summary>
        public Task<bool> Accept(string player) => Answer("ACCEPT", player);

        /// <summary>Returns a player's status.</summary>
        public Task<MatchStatus> Status(string player) =>
            reads.SendIdempotent(reply => new MatchStatus(Json.ReadObject(reply.Text!)), "MATCH", "STATUS", kind, player);

        /// <summary>
        /// Gives a player's status and then each change, until the result is disposed. This is how a party's members
        /// learn of ready checks and matches, whichever process has queued them. Short states may be skipped.
        /// </summary>
        /// <remarks>
        /// Each followed player, like each queued party, takes one of the client's presence subscriptions, of which a
        /// node allows 10,000 by default. After a failover, it reports what has changed meanwhile.
        /// </remarks>
        public IDisposable Follow(string player, Action<MatchStatus> onStatus)
        {
            if (onStatus == null)
                throw new ArgumentNullException(nameof(onStatus));
            string? latest = null;
            void Receive(Reply message, Action<Action> post)
            {
                if (message.Text == latest)
                    return;
                var status = new MatchStatus(Json.ReadObject(message.Text!));
                latest = message.Text;
                post(() => onStatus(status));
            }
            return subscriptions.Listen(StatusChannel(player), Receive);
        }

        private string StatusChannel(string player) => $"headcount:match-status:{kind.Replace("%", "%25").Replace(":", "%3A")}:{player}";

        private Task<bool> Answer(string name, string player)
        {
            Task<bool> Send() => atomicCommands.SendIdempotent(reply => reply.Integer == 1, "MATCH", name, kind, player);
            return InOrder(new[] { player }, earlier => earlier.IsCompleted ? Send() : earlier.Then(Send));
        }

        private Task<bool> InOrder(string[] players, Func<Task, Task<bool>> start)
        {
            lock (latestCalls)
            {
                var call = start(Task.WhenAll(players.Where(latestCalls.ContainsKey).Select(player => latestCalls[player])));
                foreach (var player in players)
                    latestCalls[player] = call;
                call.Then(() =>
                {
                    lock (latestCalls)
                    {
                        foreach (var player in players.Where(player => latestCalls.GetValueOrDefault(player) == call))
                            latestCalls.Remove(player);
                    }
                });
                return call;
            }
        }
    }
}
