#nullable enable
using System;

namespace Headcount
{
    /// <summary>One of a player's presences in a topic. The player is online while it has any.</summary>
    public sealed class PresenceSession : IDisposable
    {
        private readonly Entries entries;
        private readonly Slot slot;

        internal PresenceSession(Entries entries, string topic, string player, string meta)
        {
            this.entries = entries;
            slot = new Slot(SlotType.Presence, topic, player, Guid.NewGuid().ToString("N"));
            entries.Set(slot, meta);
        }

        /// <summary>Replaces the metadata.</summary>
        public void SetMeta(string meta) => entries.Update(slot, meta);

        /// <summary>Ends this presence, and none of the player's others. It never throws.</summary>
        public void Dispose() => entries.Release(slot);
    }
}
