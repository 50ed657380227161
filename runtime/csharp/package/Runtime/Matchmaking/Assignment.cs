#nullable enable
using System;
using System.Collections.Generic;
using System.Linq;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>A proposed match, or a party for a running one. Accept, reject or extend it within five seconds.</summary>
    public sealed class Assignment
    {
        private readonly Offers offers;
        private Task<ServerMatch?>? accepted;

        internal Assignment(Offers offers, string json)
        {
            this.offers = offers;
            var fields = Json.ReadObject(json);
            Id = (string)fields["id"]!;
            MatchId = (string)fields["matchId"]!;
            Pool = (string)fields["pool"]!;
            IsBackfill = (bool)fields["isBackfill"]!;
            Teams = Json.ArrayOf<object>(fields["teams"]).Select(Json.ArrayOf<string>).ToArray();
            Tickets = Json.ArrayOf<Dictionary<string, object?>>(fields["tickets"]).Select(it => new Ticket(it)).ToArray();
            Attributes = (Dictionary<string, object?>)fields["attributes"]!;
        }

        internal string Id { get; }

        /// <summary>The id that the players also receive.</summary>
        public string MatchId { get; }

        /// <summary>The name of the pool.</summary>
        public string Pool { get; }

        /// <summary>Whether the tickets join a running match.</summary>
        public bool IsBackfill { get; }

        /// <summary>The players of each team.</summary>
        public IReadOnlyList<IReadOnlyList<string>> Teams { get; }

        /// <summary>The parties that are new to the match.</summary>
        public IReadOnlyList<Ticket> Tickets { get; }

        /// <summary>The players of all <see cref="Tickets"/>.</summary>
        public IEnumerable<string> Players => Tickets.SelectMany(ticket => ticket.Players);

        /// <summary>The attributes that the pool compares, with the types of <see cref="Ticket.Attributes"/>.</summary>
        public IReadOnlyDictionary<string, object?> Attributes { get; }

        /// <summary>Sends the server's address to the players, who may connect before the task completes.</summary>
        /// <param name="reservation">Gives each player a text, such as a join token.</param>
        /// <returns>The match, or null if it is too late or a party has left.</returns>
        public Task<ServerMatch?> Accept(Func<string, string>? reservation = null) => accepted ??=
            offers.Accept(this, reservation == null ? "{}" : Json.Write(Players.ToDictionary(it => it, reservation)));

        /// <summary>
        /// Allows 90 seconds for the answer, as for loading a map, which may block the game loop. If this process
        /// dies meanwhile, the players still get another server within five seconds.
        /// </summary>
        /// <remarks>The loop may block for up to <see cref="ClientOptions.PollTimeout"/>.</remarks>
        public void Extend() => offers.Extend(this);

        /// <summary>Returns the tickets to the queue, unless the assignment has been answered.</summary>
        public void Reject(string reason) => offers.Reject(this, reason);
    }

    /// <summary>A party in an <see cref="Assignment"/>.</summary>
    public sealed class Ticket
    {
        internal Ticket(Dictionary<string, object?> fields)
        {
            Players = Json.ArrayOf<string>(fields["players"]);
            Rating = Convert.ToInt32(fields["rating"]);
            Team = Convert.ToInt32(fields["team"]);
            Waited = TimeSpan.FromMilliseconds(Math.Min(Convert.ToDouble(fields["waited"]), int.MaxValue));
            Attributes = (Dictionary<string, object?>)fields["attributes"]!;
        }

        /// <summary>The party's players.</summary>
        public IReadOnlyList<string> Players { get; }

        /// <summary>The party's rating.</summary>
        public int Rating { get; }

        /// <summary>An index into <see cref="Assignment.Teams"/>.</summary>
        public int Team { get; }

        /// <summary>How long the party has been queued, up to 24 days.</summary>
        public TimeSpan Waited { get; }

        /// <summary>
        /// Each value is null, a bool, a string, a List or a Dictionary, or the first of long, ulong and double that fits.
        /// </summary>
        public IReadOnlyDictionary<string, object?> Attributes { get; }
    }
}
