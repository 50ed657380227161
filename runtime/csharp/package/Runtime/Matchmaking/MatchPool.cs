#nullable enable
using System;
using System.Collections.Generic;

namespace Headcount
{
    /// <summary>A queue's name and rules. All its callers must agree on the seats, teams, attributes, minimum and ready check.</summary>
    /// <remarks>It has the options of a Rust pool, except <c>rule</c>.</remarks>
    public sealed class MatchPool
    {
        /// <summary>Describes a pool whose matches have this many seats.</summary>
        public MatchPool(string name, int seats) => (Name, Seats) = (name, seats);

        /// <summary>The name.</summary>
        public string Name { get; }

        /// <summary>The seats of each match.</summary>
        public int Seats { get; }

        /// <summary>The number of equal teams. A party stays together.</summary>
        public int Teams { get; set; } = 1;

        /// <summary>The attributes, such as a mode, in which all tickets of a match have the same value.</summary>
        public List<string> Equal { get; } = new();

        /// <summary>The attributes, such as regions, whose lists share an element in all tickets of a match.</summary>
        public List<string> Overlapping { get; } = new();

        /// <summary>By how much ratings may differ at first, and how much each second of waiting adds. The default is (50, 25).</summary>
        public (int AtFirst, int EachSecond)? Widening { get; set; }

        /// <summary>The most by which ratings may differ.</summary>
        public int? MaxTolerance { get; set; }

        /// <summary>Lets a match start with this many players, once a ticket has waited for this long.</summary>
        public (int Players, TimeSpan After)? MinPlayers { get; set; }

        /// <summary>The time within which all players must <see cref="Matchmaking.Accept"/> their match.</summary>
        public TimeSpan? ReadyCheck { get; set; }

        /// <summary>Whether a ticket replaces its players' tickets in all exclusive pools of the kind.</summary>
        public bool IsExclusive { get; set; }

        internal string ToJson() => Json.Write(new Dictionary<string, object?>
        {
            ["name"] = Name,
            ["seats"] = Seats,
            ["teams"] = Teams,
            ["equal"] = Equal,
            ["overlapping"] = Overlapping,
            ["widening"] = Widening is var (atFirst, eachSecond) ? new[] { atFirst, eachSecond } : null,
            ["maxTolerance"] = MaxTolerance,
            ["minPlayers"] = MinPlayers is var (players, after) ? new[] { players, (long)after.TotalMilliseconds } : null,
            ["readyCheck"] = (long?)ReadyCheck?.TotalMilliseconds,
            ["exclusive"] = IsExclusive,
        });
    }
}
