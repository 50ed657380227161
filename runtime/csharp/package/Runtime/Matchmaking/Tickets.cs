#nullable enable
using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>
    /// The loop of <c>MATCH QUEUE</c>, which keeps each ticket alive and returns its state. A change of the party's
    /// status makes its ticket due at once, so a match does not wait for the next renewal.
    /// </summary>
    internal sealed class Tickets : Worker
    {
        private static readonly TimeSpan RenewalInterval = TimeSpan.FromSeconds(1);
        // Nodes forget a ticket's outcome after two minutes. Sending it later could give the party a second match.
        private static readonly TimeSpan MaxSilence = TimeSpan.FromMinutes(1);

        private readonly Subscriptions subscriptions;
        private readonly HashSet<Entry> open = new();
        private readonly Queue<Entry> due = new();
        private readonly Stopwatch sinceExpiry = Stopwatch.StartNew();

        public Tickets(Failover failover, EventQueue events, Subscriptions subscriptions) : base(failover, events) =>
            this.subscriptions = subscriptions;

        /// <summary>Sends the ticket after <paramref name="earlier"/>. The result completes once a node has it, or it has ended.</summary>
        public Task<bool> Add(Entry ticket, string statusChannel, Task earlier)
        {
            Change(() =>
            {
                ticket.Listener = subscriptions.Listen(statusChannel, (_, _) => ChangeUnlessClosing(() => MakeDue(ticket)));
                open.Add(ticket);
            });
            earlier.Then(() => ChangeUnlessClosing(() =>
            {
                ticket.Silence.Start();
                MakeDue(ticket);
            }));
            return ticket.Submitted.Task;
        }

        private void MakeDue(Entry ticket)
        {
            if (ticket.IsDue || !ticket.Silence.IsRunning)
                return;
            ticket.IsDue = true;
            due.Enqueue(ticket);
        }

        protected override void Serve(Connection connection)
        {
            connection.SetTimeout(Options.CommandTimeout);
            Stopwatch? sinceRenewal = null;
            while (!IsClosing)
            {
                PauseIfGameHangs();
                connection.CheckOpen();
                if (sinceRenewal == null || sinceRenewal.Elapsed > RenewalInterval)
                {
                    sinceRenewal = Stopwatch.StartNew();
                    MakeAllDue();
                }
                if (!SendBatch(connection, cancels: false) && !WaitForChange())
                    connection.Ping();
            }
            // A party whose lobby has stopped must not get a match.
            lock (Gate)
                FailAll(ticket => !ticket.WasSent, "the client was disposed");
            MakeAllDue();
            while (SendBatch(connection, cancels: true)) { }
        }

        private void MakeAllDue()
        {
            lock (Gate)
            {
                foreach (var ticket in open)
                    MakeDue(ticket);
            }
        }

        /// <summary>Returns false if no ticket is due.</summary>
        private bool SendBatch(Connection connection, bool cancels)
        {
            var batch = new List<Entry>();
            lock (Gate)
            {
                while (batch.Count < BatchSize && due.TryDequeue(out var ticket))
                {
                    ticket.IsDue = false;
                    if (!open.Contains(ticket) || IsOverdue(ticket))
                        continue;
                    ticket.WasSent = true;
                    batch.Add(ticket);
                }
            }
            connection.Write(batch.SelectMany(it => cancels ? new[] { it.Cancellation, it.Command } : new[] { it.Command }));
            foreach (var ticket in batch)
            {
                if (cancels)
                    connection.Read();
                Handle(ticket, connection.Read());
            }
            return batch.Count > 0;
        }

        private void Handle(Entry ticket, Reply reply)
        {
            if (reply.NeedsAnotherNode)
                throw reply.ToException("MATCH QUEUE");
            var fields = reply.IsError ? null : Json.ReadObject(reply.Text!);
            var status = fields == null ? null : new MatchStatus(fields);
            lock (Gate)
            {
                if (!open.Contains(ticket))
                    return;
                ticket.Silence.Restart();
                if (status == null)
                    Fail(ticket, reply.ToException("MATCH QUEUE"));
                else if (status.State is MatchState.Matched or MatchState.Cancelled or MatchState.Declined or MatchState.Replaced)
                    Complete(ticket, status);
                else if (fields!.GetValueOrDefault("code") is string code)
                    Fail(ticket, new HeadcountException(ErrorKind.Refused, $"The queue has refused the ticket: {fields!["message"]}", code));
                else if (!ticket.Submitted.Task.IsCompleted)
                    Events.Post(() => ticket.Submitted.TrySetResult(true));
            }
        }

        private bool IsOverdue(Entry ticket) =>
            ticket.Silence.Elapsed > (Options.CommandTimeout < MaxSilence ? Options.CommandTimeout : MaxSilence) + 2 * RenewalInterval;

        public override void Expire()
        {
            lock (Gate)
            {
                if (sinceExpiry.Elapsed < Failover.Heartbeat)
                    return;
                sinceExpiry.Restart();
                foreach (var ticket in open)
                {
                    if (IsOverdue(ticket))
                    {
                        FailAll(IsOverdue, "no node has answered within CommandTimeout, or the game has hung");
                        return;
                    }
                }
            }
        }

        public override void Abandon()
        {
            lock (Gate)
                FailAll(_ => true, "the client was disposed");
        }

        private void FailAll(Func<Entry, bool> condition, string reason)
        {
            foreach (var ticket in open.Where(condition).ToArray())
            {
                Fail(ticket, ticket.WasSent
                    ? new HeadcountException(ErrorKind.OutcomeUnknown, $"A ticket has ended: {reason}. It may have got a match; check Status.")
                    : new HeadcountException(ErrorKind.NotSent, $"A ticket was not sent: {reason}."));
            }
        }

        private void Complete(Entry ticket, MatchStatus status)
        {
            End(ticket);
            Events.Post(() => ticket.Outcome.SetResult(status));
        }

        private void Fail(Entry ticket, HeadcountException error)
        {
            End(ticket);
            Events.Fail(ticket.Outcome, error);
        }

        private void End(Entry ticket)
        {
            open.Remove(ticket);
            ticket.Listener!.Dispose();
            Events.Post(() => ticket.Submitted.TrySetResult(false));
        }

        /// <summary>A party's ticket. The worker's lock guards it.</summary>
        public sealed class Entry
        {
            public Entry(byte[] command, byte[] cancellation) => (Command, Cancellation) = (command, cancellation);

            public byte[] Command { get; }
            public byte[] Cancellation { get; }
            public TaskCompletionSource<bool> Submitted { get; } = new();
            public TaskCompletionSource<MatchStatus> Outcome { get; } = new();
            /// <summary>The time since the last reply. It does not run while the ticket waits for an earlier call.</summary>
            public Stopwatch Silence { get; } = new();
            public IDisposable? Listener { get; set; }
            public bool IsDue { get; set; }
            public bool WasSent { get; set; }
        }
    }
}
