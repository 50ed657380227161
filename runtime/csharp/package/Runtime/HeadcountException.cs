#nullable enable
using System;

namespace Headcount
{
    /// <summary>A failure of a command, a connection or an asynchronous handler.</summary>
    public sealed class HeadcountException : Exception
    {
        internal HeadcountException(ErrorKind kind, string message, string? code = null, Exception? cause = null)
            : base(message, cause)
        {
            Kind = kind;
            Code = code;
        }

        /// <summary>What has failed.</summary>
        public ErrorKind Kind { get; }

        /// <summary>The first word of the node's error, such as <c>WRONGTYPE</c>, if it has sent one.</summary>
        public string? Code { get; }
    }

    /// <summary>The kinds of <see cref="HeadcountException"/>.</summary>
    public enum ErrorKind
    {
        /// <summary>A node cannot be used, perhaps because of the password or certificate. The client keeps trying.</summary>
        Connection,
        /// <summary>
        /// The node has replied with an error. After <c>TRYAGAIN</c>, a pop may have removed an element, which the
        /// node puts back unless it stops first.
        /// </summary>
        Refused,
        /// <summary>The command was not sent, so it had no effect. It timed out, for example, or 10,000 were waiting.</summary>
        NotSent,
        /// <summary>The command may have been executed.</summary>
        OutcomeUnknown,
        /// <summary>An assignment's asynchronous handler has thrown the <see cref="Exception.InnerException"/>.</summary>
        /// <remarks>A synchronous handler's exception is thrown by <see cref="HeadcountClient.Poll"/>.</remarks>
        Handler,
        /// <summary>The game has not polled within <see cref="ClientOptions.PollTimeout"/>, and may have lost its players.</summary>
        PollTimeout,
    }
}
