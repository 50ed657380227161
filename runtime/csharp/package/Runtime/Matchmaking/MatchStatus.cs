#nullable enable
using System;
using System.Collections.Generic;
using System.Linq;

namespace Headcount
{
    /// <summary>Where a player or a ticket is on the way to a match. What does not apply to its state is null or empty.</summary>
    public sealed class MatchStatus
    {
        internal MatchStatus(Dictionary<string, object?> fields)
        {
            object? Field(string name) => fields.GetValueOrDefault(name);
            Dictionary<string, object?> ObjectField(string name) => Field(name) as Dictionary<string, object?> ?? new();
            State = (Field("code") ?? Field("state")) switch
            {
                "idle" => MatchState.Idle,
                "queued" => MatchState.Queued,
                "readyCheck" => MatchState.ReadyCheck,
                "matched" => MatchState.Matched,
                "finished" => MatchState.Finished,
                "CANCELLED" => MatchState.Cancelled,
                "DECLINED" => MatchState.Declined,
                "REPLACED" => MatchState.Replaced,
                _ => MatchState.Unknown,
            };
            Pool = (string?)Field("pool");
            TimeLeft = TimeSpan.FromMilliseconds(Convert.ToDouble(Field("timeLeft")));
            MatchId = (string?)Field("id");
            Address = (string?)Field("address");
            Players = Json.ArrayOf<string>(Field("players"));
            Teams = Json.ArrayOf<object>(Field("teams")).Select(Json.ArrayOf<string>).ToArray();
            Attributes = ObjectField("attributes");
            Reservations = ObjectField("reservations").ToDictionary(it => it.Key, it => it.Value as string ?? Json.Write(it.Value));
            ResultJson = State == MatchState.Finished ? Json.Write(Field("result")) : null;
            Refusal = (string?)ObjectField("refused").GetValueOrDefault("message");
        }

        /// <summary>The state.</summary>
        public MatchState State { get; }

        /// <summary>The pool of a waiting ticket.</summary>
        public string? Pool { get; }

        /// <summary>How long the player has to answer a ready check.</summary>
        public TimeSpan TimeLeft { get; }

        /// <summary>The id of a running or finished match.</summary>
        public string? MatchId { get; }

        /// <summary>Where the players of a running match connect. A hosted actor has no address.</summary>
        public string? Address { get; }

        /// <summary>The players of a running match, or those who have declined.</summary>
        public IReadOnlyList<string> Players { get; }

        /// <summary>The players of each team of a running match.</summary>
        public IReadOnlyList<IReadOnlyList<string>> Teams { get; }

        /// <summary>The attributes that the pool compares, with the types of <see cref="Ticket.Attributes"/>.</summary>
        public IReadOnlyDictionary<string, object?> Attributes { get; }

        /// <summary>What the server has given to this player or party, such as join tokens. Anything but a string is JSON.</summary>
        public IReadOnlyDictionary<string, string> Reservations { get; }

        /// <summary>The result of a finished match.</summary>
        public string? ResultJson { get; }

        /// <summary>Why the queue has refused the player's latest ticket.</summary>
        public string? Refusal { get; }
    }

    /// <summary>The states of a <see cref="MatchStatus"/>.</summary>
    public enum MatchState
    {
        /// <summary>The player has no ticket, no match and no recent result.</summary>
        Idle,
        /// <summary>The player's party is waiting.</summary>
        Queued,
        /// <summary>A match starts if all its players <see cref="Matchmaking.Accept"/>.</summary>
        ReadyCheck,
        /// <summary>The player or party has a match.</summary>
        Matched,
        /// <summary>The player's last match has stored a result within the last hour.</summary>
        Finished,
        /// <summary>A member has cancelled the ticket.</summary>
        Cancelled,
        /// <summary>The ticket's <see cref="MatchStatus.Players"/> have not accepted a ready check.</summary>
        Declined,
        /// <summary>A member has queued again.</summary>
        Replaced,
        /// <summary>A state of a later release.</summary>
        Unknown,
    }
}
