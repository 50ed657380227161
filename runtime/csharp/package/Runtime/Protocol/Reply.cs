#nullable enable
using System;
using System.Collections.Generic;
using System.Globalization;
using System.Text;

namespace Headcount
{
    /// <summary>A reply of the Redis protocol, or a published message.</summary>
    public sealed class Reply
    {
        private readonly Reply[]? items;

        internal Reply(byte[]? bytes = null, Reply[]? items = null, bool isError = false)
        {
            Bytes = bytes;
            this.items = items;
            IsError = isError;
        }

        /// <summary>The bytes of a string, or the digits of an integer. Otherwise null.</summary>
        public byte[]? Bytes { get; }

        /// <summary><see cref="Bytes"/>, decoded as UTF-8.</summary>
        public string? Text => Bytes == null ? null : Encoding.UTF8.GetString(Bytes);

        /// <summary>The value as an integer.</summary>
        /// <exception cref="FormatException">It is not an integer.</exception>
        public long Integer => long.Parse(Text ?? "null", CultureInfo.InvariantCulture);

        /// <summary>The elements of an array. Otherwise empty.</summary>
        public IReadOnlyList<Reply> Items => items ?? Array.Empty<Reply>();

        /// <summary>Whether it is null, as for a missing key.</summary>
        public bool IsNull => Bytes == null && items == null;

        /// <summary>Whether this element of an array is an error. Any other error fails its task.</summary>
        public bool IsError { get; }

        /// <summary>The text, <c>null</c>, or the elements in brackets, for logs.</summary>
        public override string ToString() => Text ?? (IsNull ? "null" : $"[{string.Join(", ", Items)}]");

        private string? Code => IsError ? Text!.Split(' ')[0] : null;

        internal bool NeedsAnotherNode => Code is "TRYAGAIN" or "LOADING";

        // The Redis protocol has no code for this.
        internal bool IsOutcomeUnknown => IsError && Text!.StartsWith("ERR the outcome is unknown", StringComparison.Ordinal);

        internal Reply OrThrow(string command) => IsError ? throw ToException(command) : this;

        internal HeadcountException ToException(string command) =>
            new(IsOutcomeUnknown ? ErrorKind.OutcomeUnknown : ErrorKind.Refused, $"{command} failed: {Text}", Code);
    }
}
