#nullable enable
using System;
using System.Security.Cryptography.X509Certificates;
using System.Threading;

namespace Headcount
{
    /// <summary>The settings of a <see cref="HeadcountClient"/>, which copies them.</summary>
    public sealed class ClientOptions
    {
        /// <summary>The user for <see cref="Password"/>, by default <c>default</c>.</summary>
        /// <remarks>
        /// The user also needs <c>+info +ping</c>, and for <c>Queue</c>, <c>Follow</c> and <c>WatchPresences</c> the
        /// channels <c>&amp;headcount:match-status:*</c> and <c>&amp;headcount:presence:*</c>.
        /// </remarks>
        public string User { get; set; } = "default";

        /// <summary>The password, if the nodes need one.</summary>
        public string? Password { get; set; }

        /// <summary>Whether to use TLS. A node's certificate must name the host in its address.</summary>
        /// <remarks>Under Mono, that host must be a DNS name.</remarks>
        public bool UseTls { get; set; }

        /// <summary>A root or self-signed certificate to trust instead of the system's. It enables TLS.</summary>
        /// <remarks>If a build of Mono cannot verify ECDSA, the error says so; use RSA there.</remarks>
        public X509Certificate2? TrustedCertificate { get; set; }

        /// <summary>How long a node may be silent, by default 1 s. Keep it well below the nodes' <c>client_grace</c>.</summary>
        public TimeSpan NodeTimeout { get; set; } = TimeSpan.FromSeconds(1);

        /// <summary>How long a command waits to be sent, and then how long for its reply. The default is 15 s.</summary>
        /// <remarks>Give a blocking command such as BLPOP a shorter timeout.</remarks>
        public TimeSpan CommandTimeout { get; set; } = TimeSpan.FromSeconds(15);

        /// <summary>
        /// How long after the last <see cref="HeadcountClient.Poll"/> the game counts as hung, and loses its players
        /// until the next. It applies from the first poll. <see cref="Timeout.InfiniteTimeSpan"/> turns it off.
        /// </summary>
        /// <remarks>
        /// The default is 60 s, and it must outlast your longest level load. After it, the client stops renewing its
        /// presences, entries, tickets, offers and matches, so its players go offline after <c>client_grace</c>, and are
        /// no longer matched within 35 s. Subscriptions and commands continue. The next poll reports
        /// <see cref="ErrorKind.PollTimeout"/>, and the client restores its state as after a failover, but tickets that
        /// have waited for longer than <see cref="CommandTimeout"/> fail. If the match cannot continue, end it in the
        /// handler of <see cref="HeadcountClient.Error"/>.
        /// </remarks>
        public TimeSpan PollTimeout { get; set; } = TimeSpan.FromSeconds(60);

        internal ClientOptions CheckedCopy()
        {
            if (PollTimeout.TotalMilliseconds < 1 && PollTimeout != Timeout.InfiniteTimeSpan)
                throw new ArgumentException($"PollTimeout must be at least 1 ms or Timeout.InfiniteTimeSpan, but is {PollTimeout}.");
            foreach (var timeout in new[] { NodeTimeout, CommandTimeout })
            {
                if (timeout.TotalMilliseconds < 1 || timeout.TotalMinutes > 30)
                    throw new ArgumentException($"A timeout must be between 1 ms and 30 minutes, but is {timeout}.");
            }
            return (ClientOptions)MemberwiseClone();
        }
    }
}
