#nullable enable
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>A server that is offered to a matchmaking queue until its client is disposed.</summary>
    public sealed class GameServer
    {
        private readonly Offers offers;

        internal GameServer(Offers offers) => this.offers = offers;

        /// <summary>Sets the number of simultaneous matches. Zero drains the server.</summary>
        public void SetCapacity(int capacity) => offers.SetCapacity(capacity);
    }

    /// <summary>A running match. It takes up room on its server until <see cref="Finish"/>.</summary>
    public sealed class ServerMatch
    {
        private readonly Offers offers;

        internal ServerMatch(Offers offers, string id) => (this.offers, Id) = (offers, id);

        /// <summary>The id that the players have received.</summary>
        public string Id { get; }

        /// <summary>Sets whether free seats are filled. Each party arrives as an <see cref="Assignment"/>.</summary>
        public void SetBackfill(bool isWanted) => offers.SetBackfill(Id, isWanted);

        /// <summary>Frees a player's seat.</summary>
        public Task RemovePlayer(string player) => offers.Request("REMOVE", Id, player);

        /// <summary>Ends the match. The task fails if the result was not stored, but the room is freed anyway.</summary>
        /// <remarks>
        /// The result cannot be stored if all nodes have restarted without their data during the match.
        /// </remarks>
        public Task Finish(string? resultJson = null) => offers.Finish(Id, resultJson);
    }
}
