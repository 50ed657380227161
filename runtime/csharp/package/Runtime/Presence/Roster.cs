#nullable enable
using System;
using System.Collections.Generic;
using System.Linq;

namespace Headcount
{
    /// <summary>
    /// A copy of a watched topic. It turns the snapshot that follows a failover into changes, so that the game also
    /// learns who has left meanwhile.
    /// </summary>
    internal sealed class Roster
    {
        private readonly Dictionary<string, Presence[]> players = new();
        private bool hasSnapshot;

        /// <summary>Applies a message of the topic's channel, and returns the players whose presences have changed.</summary>
        public List<(string Player, Presence[] Presences)> Apply(string json)
        {
            var message = Json.ReadObject(json);
            var isSnapshot = (bool)message["snapshot"]!;
            var joins = Read(message["joins"]);
            var leaves = isSnapshot ? players.Values.SelectMany(it => it).ToLookup(it => it.Player) : Read(message["leaves"]);
            var changes = new List<(string, Presence[])>();
            // Earlier messages were meant for another listener.
            hasSnapshot |= isSnapshot;
            if (!hasSnapshot)
                return changes;
            foreach (var player in leaves.Concat(joins).Select(it => it.Key).Distinct())
            {
                var before = players.GetValueOrDefault(player) ?? Array.Empty<Presence>();
                var after = before.Where(it => leaves[player].All(left => left.Reference != it.Reference))
                    .Concat(joins[player]).OrderBy(it => it.Reference, StringComparer.Ordinal).ToArray();
                if (after.Length > 0)
                    players[player] = after;
                else
                    players.Remove(player);
                if (!after.Select(it => (it.Reference, it.Meta)).SequenceEqual(before.Select(it => (it.Reference, it.Meta))))
                    changes.Add((player, after));
            }
            return changes;
        }

        private static ILookup<string, Presence> Read(object? byPlayer) => (
            from player in (Dictionary<string, object?>)byPlayer!
            from fields in Json.ArrayOf<Dictionary<string, object?>>(player.Value)
            select new Presence(player.Key, (string)fields["meta"]!, (string)fields["reference"]!)).ToLookup(it => it.Player);
    }
}
