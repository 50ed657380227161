#nullable enable
using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;

namespace Headcount
{
    /// <summary>
    /// Ephemeral entries and presences. The game says what should exist, and each new connection reclaims that
    /// instead of replaying commands, so a player who has moved to another server stays there.
    /// </summary>
    internal sealed class Entries : Worker
    {
        private const int MaxEarlierValues = 32;

        private readonly Dictionary<Slot, Entry> wanted = new();
        private readonly HashSet<Slot> changed = new();
        private readonly Action<string, string> onPresenceLost;

        public Entries(Failover failover, EventQueue events, Action<string, string> onPresenceLost)
            : base(failover, events) => this.onPresenceLost = onPresenceLost;

        public void Set(Slot slot, string value) => Change(() =>
        {
            var sentValues = wanted.GetValueOrDefault(slot)?.SentValues ?? new List<string>();
            wanted[slot] = new Entry(value ?? throw new ArgumentNullException(nameof(value)), sentValues);
            changed.Add(slot);
        });

        public void Remove(Slot slot) => Change(() =>
        {
            if (wanted.Remove(slot))
                changed.Add(slot);
        });

        /// <summary>Like <see cref="Set"/>, for a slot that has not been removed.</summary>
        public void Update(Slot slot, string value) => Change(() =>
        {
            if (!wanted.ContainsKey(slot))
                throw new ObjectDisposedException(nameof(PresenceSession));
            Set(slot, value);
        });

        /// <summary>Like <see cref="Remove"/>, but does nothing once the client is disposed.</summary>
        public void Release(Slot slot) => ChangeUnlessClosing(() => Remove(slot));

        public void RemoveKey(string key) => Change(() =>
        {
            var asString = new Slot(SlotType.String, key);
            var slots = wanted.ContainsKey(asString)
                ? new[] { asString }
                : wanted.Keys.Where(it => it.Key == key && it.Type != SlotType.Presence).ToArray();
            foreach (var slot in slots)
                Remove(slot);
        });

        protected override void Serve(Connection connection)
        {
            lock (Gate)
                changed.UnionWith(wanted.Keys);
            var refused = new HashSet<Slot>();
            var sinceHeartbeat = Stopwatch.StartNew();
            while (!IsClosing)
            {
                PauseIfGameHangs();
                connection.CheckOpen();
                var changes = TakeChanges();
                for (var start = 0; start < changes.Length; start += BatchSize)
                    Write(connection, changes.Skip(start).Take(BatchSize).ToArray(), refused);
                if (!WaitForChange() || sinceHeartbeat.Elapsed > Failover.Heartbeat)
                {
                    connection.Ping();
                    lock (Gate)
                        changed.UnionWith(refused);
                    refused.Clear();
                    sinceHeartbeat.Restart();
                }
            }
            connection.Call("QUIT");
        }

        /// <summary>Removals have no entry. They come first, because they make room.</summary>
        private (Slot Slot, Entry? Entry)[] TakeChanges()
        {
            lock (Gate)
            {
                var changes = changed.Select(slot => (slot, entry: (Entry?)wanted.GetValueOrDefault(slot)))
                    .Where(it => it.entry?.State != State.Lost).OrderBy(it => it.entry != null).ToArray();
                changed.Clear();
                return changes;
            }
        }

        private void Write(Connection connection, (Slot Slot, Entry? Entry)[] batch, HashSet<Slot> refused)
        {
            var states = Array.ConvertAll(batch, it => it.Entry?.State);
            connection.Write(batch.Select(it => Resp.Encode(it.Entry?.TakeCommand(it.Slot) ?? it.Slot.Remove())));
            var replies = Array.ConvertAll(batch, _ => connection.Read());
            for (var index = 0; index < batch.Length; index++)
            {
                var (slot, entry) = batch[index];
                var reply = replies[index];
                if (states[index] == State.Sent && reply.Text == "0")
                    reply = ResolveConflict(connection, slot, entry!) ?? reply;
                if (!reply.IsError)
                    continue;
                if (entry?.Refusal != reply.Text && !reply.NeedsAnotherNode)
                    Events.Report(reply.ToException($"Changing \"{slot.Name}\" in \"{slot.Key}\""));
                if (entry == null)
                    continue;
                entry.Refusal = reply.Text;
                entry.State = states[index]!.Value;
                refused.Add(slot);
            }
            replies.FirstOrDefault(reply => reply.NeedsAnotherNode)?.OrThrow("Writing an entry");
        }

        /// <summary>Overwrites a different value, or returns null if it is another server's presence.</summary>
        private Reply? ResolveConflict(Connection connection, Slot slot, Entry entry)
        {
            if (!slot.CanBeTakenOver)
                return connection.Call(slot.Write(entry.Value));
            // The failed node may not have replicated this client's last changes.
            foreach (var earlier in entry.SentValues.Skip(1))
            {
                var reply = connection.Call(slot.Reclaim(earlier));
                if (reply.Text != "0")
                    return reply.IsError ? reply : connection.Call(slot.Write(entry.Value));
            }
            entry.State = State.Lost;
            Events.Post(() =>
            {
                lock (Gate)
                {
                    if (IsClosing || wanted.GetValueOrDefault(slot) != entry)
                        return;
                    wanted.Remove(slot);
                }
                onPresenceLost(slot.Key, slot.Name);
            });
            return null;
        }

        private enum State { Unsent, Sent, Lost }

        /// <summary>One value of a slot. Only the worker's thread changes it.</summary>
        private sealed class Entry
        {
            public Entry(string value, List<string> sentValues) => (Value, SentValues) = (value, sentValues);

            public string Value { get; }
            /// <summary>A presence's metadata so far, with the newest first.</summary>
            public List<string> SentValues { get; }
            public State State { get; set; }
            public string? Refusal { get; set; }

            public object[] TakeCommand(Slot slot)
            {
                if (State == State.Sent)
                    return slot.Reclaim(Value);
                State = State.Sent;
                if (slot.CanBeTakenOver)
                {
                    SentValues.Remove(Value);
                    if (SentValues.Count > MaxEarlierValues)
                        SentValues.RemoveAt(MaxEarlierValues);
                    SentValues.Insert(0, Value);
                }
                return slot.Write(Value);
            }
        }
    }
}
