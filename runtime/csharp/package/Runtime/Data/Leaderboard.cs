#nullable enable
using System;
using System.Collections.Generic;
using System.Globalization;
using System.Linq;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>Players by score, with the highest first. Equal scores share a rank.</summary>
    public sealed class Leaderboard
    {
        private readonly Commands reads;
        private readonly Commands atomicCommands;
        private readonly string key;

        internal Leaderboard(Commands reads, Commands atomicCommands, string key) =>
            (this.reads, this.atomicCommands, this.key) = (reads, atomicCommands, key);

        /// <summary>
        /// Adds points once for a player and a match, and returns the player's total. After any failure it is safe to
        /// repeat for 15 minutes, also from another process.
        /// </summary>
        public Task<long> Award(string player, string matchId, long points) =>
            atomicCommands.SendIdempotent(reply => reply.Integer, "AWARD", key, player, matchId, points);

        /// <summary>Returns up to <paramref name="count"/> players with the best scores.</summary>
        /// <remarks>If the count cuts through a tie, the names that sort last are returned.</remarks>
        public Task<IReadOnlyList<LeaderboardEntry>> Top(int count)
        {
            if (count < 1)
                throw new ArgumentException("The count must be at least 1.");
            return reads.SendIdempotent(
                reply => Rank(Enumerable.Range(0, reply.Items.Count / 2).Select(at => (reply.Items[2 * at].Text!, reply.Items[2 * at + 1]))),
                "ZREVRANGE", key, 0, count - 1, "WITHSCORES");
        }

        /// <summary>Ranks some players, such as friends, among themselves. Those without a score are left out.</summary>
        public Task<IReadOnlyList<LeaderboardEntry>> Among(IEnumerable<string> players)
        {
            var names = players.Distinct().ToArray();
            if (names.Length == 0)
                return Task.FromResult<IReadOnlyList<LeaderboardEntry>>(Array.Empty<LeaderboardEntry>());
            return reads.SendIdempotent(
                reply => Rank(names.Zip(reply.Items, (name, score) => (name, score)).Where(it => !it.score.IsNull)),
                new object[] { "ZMSCORE", key }.Concat(names).ToArray());
        }

        /// <summary>Returns a player's rank and score, or null if the player has no score.</summary>
        public Task<LeaderboardEntry?> Find(string player)
        {
            Task<LeaderboardEntry?> CountBetter(string? score) => score == null
                ? Task.FromResult<LeaderboardEntry?>(null)
                : reads.SendIdempotent<LeaderboardEntry?>(
                    better => new(player, score) { Rank = (int)better.Integer + 1 }, "ZCOUNT", key, $"({score}", "+inf");
            var reading = reads.SendIdempotent(reply => reply.Text, "ZSCORE", key, player);
            return reading.Then(() => CountBetter(reading.GetAwaiter().GetResult()));
        }

        private static IReadOnlyList<LeaderboardEntry> Rank(IEnumerable<(string Player, Reply Score)> scores)
        {
            var entries = scores.Select(it => new LeaderboardEntry(it.Player, it.Score.Text!))
                .OrderByDescending(it => (it.Score, it.Points)).ThenBy(it => it.Player, StringComparer.Ordinal).ToArray();
            for (var at = 0; at < entries.Length; at++)
            {
                var isTied = at > 0 && entries[at].Score == entries[at - 1].Score && entries[at].Points == entries[at - 1].Points;
                entries[at].Rank = isTied ? entries[at - 1].Rank : at + 1;
            }
            return entries;
        }
    }

    /// <summary>A player on a <see cref="Leaderboard"/>.</summary>
    public sealed class LeaderboardEntry
    {
        internal LeaderboardEntry(string player, string score)
        {
            Player = player;
            Score = score switch
            {
                "inf" => double.PositiveInfinity,
                "-inf" => double.NegativeInfinity,
                _ => double.Parse(score, CultureInfo.InvariantCulture),
            };
            Points = long.TryParse(score, NumberStyles.Integer, CultureInfo.InvariantCulture, out var exact) ? exact
                : Score >= long.MaxValue ? long.MaxValue
                : (long)Math.Round(Math.Max(Score, long.MinValue), MidpointRounding.AwayFromZero);
        }

        /// <summary>The rank, starting at 1.</summary>
        public int Rank { get; internal set; }

        /// <summary>The player.</summary>
        public string Player { get; }

        /// <summary>The score, rounded to an integer. Unlike <see cref="Score"/>, it is exact beyond 2^53.</summary>
        public long Points { get; }

        /// <summary>The score, which other writers may have given a fraction.</summary>
        public double Score { get; }
    }
}
