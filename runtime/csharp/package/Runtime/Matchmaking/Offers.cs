#nullable enable
using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>
    /// The loop of <c>MATCH OFFER</c>, with the other <c>MATCH</c> commands between two offers. They are idempotent,
    /// so each stays queued until a node has answered it. An assignment takes up room from its arrival.
    /// </summary>
    internal sealed class Offers : Worker
    {
        private const double OfferSeconds = 0.25;
        private static readonly TimeSpan AnswerTimeout = TimeSpan.FromSeconds(5);
        private static readonly TimeSpan ExtendedAnswerTimeout = TimeSpan.FromSeconds(90);
        private static readonly TimeSpan ExtensionInterval = TimeSpan.FromSeconds(1);

        private readonly string kind;
        private readonly Dictionary<string, object?> server;
        private readonly Func<Assignment, Task> onAssignment;
        private readonly Dictionary<string, ServerMatch> matches = new();
        private readonly HashSet<string> backfill = new();
        // They expire only in a poll, so a game that hangs gets no further matches.
        private readonly Dictionary<Assignment, Deadline> unanswered = new();
        private readonly Queue<(object[] Command, Action<Reply> Done, Action<HeadcountException> Fail)> requests = new();
        private int capacity;

        public Offers(
            Failover failover, EventQueue events, string kind, string address, object? attributes,
            Func<Assignment, Task> onAssignment) : base(failover, events)
        {
            this.kind = kind ?? throw new ArgumentNullException(nameof(kind));
            this.onAssignment = onAssignment ?? throw new ArgumentNullException(nameof(onAssignment));
            // The round trip checks and copies the attributes.
            server = new() { ["address"] = address, ["attributes"] = Json.ReadObject(Json.Write(attributes)) };
        }

        /// <summary>Whether the end of a match sets the capacity to zero.</summary>
        public bool ServesOnce { get; set; }

        public void SetCapacity(int value) =>
            Change(() => capacity = value >= 0 ? value : throw new ArgumentException("A capacity cannot be negative."));

        public void SetBackfill(string id, bool isWanted) => Change(() =>
        {
            if (isWanted && matches.ContainsKey(id))
                backfill.Add(id);
            else
                backfill.Remove(id);
        });

        public Task<ServerMatch?> Accept(Assignment assignment, string reservations)
        {
            lock (Gate)
            {
                if (!matches.TryGetValue(assignment.MatchId, out var match))
                    Reject(assignment, "the match has ended");
                if (!unanswered.Remove(assignment))
                    return Task.FromResult<ServerMatch?>(null);
                return Request("START", new[] { assignment.Id, reservations }, reply =>
                {
                    if (reply.Text == "1")
                        return match;
                    Release(assignment);
                    return null;
                });
            }
        }

        public void Extend(Assignment assignment)
        {
            lock (Gate)
            {
                if (unanswered.TryGetValue(assignment, out var deadline))
                    deadline.NextExtension ??= TimeSpan.Zero;
            }
        }

        public void Reject(Assignment assignment, string reason)
        {
            lock (Gate)
            {
                if (!unanswered.ContainsKey(assignment))
                    return;
                Request("REJECT", assignment.Id, reason);
                unanswered.Remove(assignment);
                Release(assignment);
            }
        }

        private void Release(Assignment assignment)
        {
            if (!assignment.IsBackfill)
                matches.Remove(assignment.MatchId);
        }

        public Task Finish(string id, string? result)
        {
            lock (Gate)
            {
                if (matches.Remove(id) && ServesOnce)
                    capacity = 0;
                backfill.Remove(id);
                return result == null ? Request("END", id) : Request("END", id, result);
            }
        }

        public Task Request(string name, params string[] arguments) => Request(name, arguments, reply => reply);

        /// <summary><c>onReply</c> runs under the lock, and also gets errors.</summary>
        private Task<T> Request<T>(string name, string[] arguments, Func<Reply, T> onReply)
        {
            var command = new[] { "MATCH", name, kind }.Concat(arguments).Select(Resp.ToBytes).ToArray<object>();
            var result = new TaskCompletionSource<T>();
            void Done(Reply reply)
            {
                var value = onReply(reply);
                if (reply.IsError)
                    Events.Fail(result, reply.ToException($"MATCH {name}"));
                else
                    Events.Post(() => result.SetResult(value));
            }
            Change(() => requests.Enqueue((command, Done, error => Events.Fail(result, error))));
            return result.Task;
        }

        protected override void Serve(Connection connection)
        {
            connection.SetTimeout(TimeSpan.FromSeconds(OfferSeconds) + Options.CommandTimeout);
            string? refusal = null;
            while (true)
            {
                var isLastRound = IsClosing;
                SendRequests(connection);
                if (isLastRound)
                    return;
                PauseIfGameHangs();
                SendExtensions(connection);
                var reply = Call(connection, "MATCH", "OFFER", kind, Describe(), OfferSeconds);
                if (reply.IsError)
                {
                    if (reply.Text != refusal)
                        Events.Report(reply.ToException("MATCH OFFER"));
                    WaitForChange();
                }
                else if (reply.Text is string json)
                {
                    var assignment = new Assignment(this, json);
                    if (!Admit(assignment))
                        Call(connection, "MATCH", "REJECT", kind, assignment.Id, "the server no longer has room");
                }
                refusal = reply.IsError ? reply.Text : null;
            }
        }

        private void SendRequests(Connection connection)
        {
            while (true)
            {
                object[] command;
                lock (Gate)
                {
                    if (requests.Count == 0)
                        return;
                    command = requests.Peek().Command;
                }
                var reply = Call(connection, command);
                lock (Gate)
                    requests.Dequeue().Done(reply);
            }
        }

        private void SendExtensions(Connection connection)
        {
            KeyValuePair<Assignment, Deadline>[] due;
            lock (Gate)
                due = unanswered.Where(it => it.Value.NextExtension <= it.Value.Age.Elapsed && !it.Value.HasPassed).ToArray();
            foreach (var (assignment, deadline) in due)
            {
                var reply = Call(connection, "MATCH", "EXTEND", kind, assignment.Id);
                if (reply.IsError)
                    Events.Report(reply.ToException("MATCH EXTEND"));
                lock (Gate)
                    deadline.NextExtension = reply.IsError ? TimeSpan.MaxValue : deadline.Age.Elapsed + ExtensionInterval;
            }
        }

        private static Reply Call(Connection connection, params object[] command)
        {
            var reply = connection.Call(command);
            return reply.NeedsAnotherNode ? throw reply.ToException("MATCH") : reply;
        }

        private string Describe()
        {
            lock (Gate)
            {
                server["capacity"] = capacity;
                server["matches"] = matches.Keys;
                server["backfill"] = backfill;
                return Json.Write(server);
            }
        }

        /// <summary>Returns false if the server has changed since its offer, and has no room.</summary>
        private bool Admit(Assignment assignment)
        {
            lock (Gate)
            {
                // After a failover, the next node may deliver an assignment again.
                if (!assignment.IsBackfill && matches.ContainsKey(assignment.MatchId)
                    || unanswered.Keys.Any(other => other.Id == assignment.Id))
                    return true;
                var hasRoom = assignment.IsBackfill ? backfill.Contains(assignment.MatchId) : matches.Count < capacity;
                if (IsClosing || !hasRoom)
                    return false;
                matches.TryAdd(assignment.MatchId, new ServerMatch(this, assignment.MatchId));
                unanswered[assignment] = new Deadline();
                Events.Post(() => RunHandler(assignment));
                // Most games answer in their next frame, and the answer would wait behind another offer.
                if (requests.Count == 0)
                    Monitor.Wait(Gate, TimeSpan.FromSeconds(OfferSeconds));
                return true;
            }
        }

        private void RunHandler(Assignment assignment)
        {
            lock (Gate)
            {
                if (!unanswered.ContainsKey(assignment))
                    return; // It has expired, or the client was disposed.
            }
            try
            {
                _ = WatchHandler(assignment, onAssignment(assignment));
            }
            catch
            {
                Abort(assignment);
                throw;
            }
        }

        private async Task WatchHandler(Assignment assignment, Task handler)
        {
            try
            {
                await handler.ConfigureAwait(false);
            }
            catch (Exception error)
            {
                Abort(assignment);
                var message = $"The handler of the assignment {assignment.Id} has failed: {error}";
                Events.Report(new HeadcountException(ErrorKind.Handler, message, cause: error));
            }
        }

        /// <summary>Frees the room of a failed handler. A backfill's match belongs to an earlier handler.</summary>
        private void Abort(Assignment assignment)
        {
            lock (Gate)
            {
                Reject(assignment, "the server's handler has failed");
                if (!assignment.IsBackfill && matches.ContainsKey(assignment.MatchId))
                    Finish(assignment.MatchId, null);
            }
        }

        public override void Expire()
        {
            lock (Gate)
            {
                while (FindExpired() is Assignment assignment)
                {
                    var message = $"The assignment {assignment.Id} has expired. Poll and answer within five seconds, or 90 after Extend.";
                    Events.Report(new HeadcountException(ErrorKind.NotSent, message));
                    Reject(assignment, "the server did not answer");
                }
            }
        }

        private Assignment? FindExpired()
        {
            foreach (var (assignment, deadline) in unanswered)
            {
                if (deadline.HasPassed)
                    return assignment;
            }
            return null;
        }

        public override void Close()
        {
            lock (Gate)
            {
                foreach (var assignment in unanswered.Keys.ToArray())
                    Reject(assignment, "the server is stopping");
                foreach (var id in matches.Keys.ToArray())
                    Finish(id, null);
                base.Close();
            }
        }

        public override void Abandon()
        {
            const string message = "The client was disposed before a node answered MATCH, so a result may be lost.";
            lock (Gate)
            {
                while (requests.TryDequeue(out var request))
                    request.Fail(new HeadcountException(ErrorKind.OutcomeUnknown, message));
            }
        }

        private sealed class Deadline
        {
            public Stopwatch Age { get; } = Stopwatch.StartNew();
            /// <summary>The age at which to send <c>MATCH EXTEND</c>, or null unless the game has asked for it.</summary>
            public TimeSpan? NextExtension { get; set; }
            public bool HasPassed => Age.Elapsed > (NextExtension == null ? AnswerTimeout : ExtendedAnswerTimeout);
        }
    }
}
