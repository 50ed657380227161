#nullable enable
using System.Collections.Generic;
using System.Linq;

namespace Headcount
{
    /// <summary>One of a player's presences in a topic, whichever process has tracked it.</summary>
    public sealed class Presence
    {
        internal Presence(string player, string meta, string reference) => (Player, Meta, Reference) = (player, meta, reference);

        /// <summary>The player.</summary>
        public string Player { get; }

        /// <summary>The metadata.</summary>
        public string Meta { get; }

        /// <summary>Tells a player's presences apart.</summary>
        public string Reference { get; }

        internal static IReadOnlyList<Presence> ListOf(Reply reply) =>
            reply.Items.Select(it => new Presence(it.Items[0].Text!, it.Items[1].Text!, it.Items[2].Text!)).ToArray();
    }
}
