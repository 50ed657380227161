#nullable enable
using System;
using System.IO;
using System.Threading;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>A stream whose asynchronous methods also block, so that their callers never need the thread pool.</summary>
    internal sealed class BlockingStream : Stream
    {
        private readonly Func<byte[], int, int, int> read;
        private readonly Action<byte[], int, int> write;

        public BlockingStream(Func<byte[], int, int, int> read, Action<byte[], int, int> write) =>
            (this.read, this.write) = (read, write);

        public override bool CanRead => true;
        public override bool CanWrite => true;
        public override bool CanSeek => false;
        public override long Length => throw new NotSupportedException();
        public override long Position
        {
            get => throw new NotSupportedException();
            set => throw new NotSupportedException();
        }

        public override int Read(byte[] buffer, int offset, int count) => read(buffer, offset, count);

        public override Task<int> ReadAsync(byte[] buffer, int offset, int count, CancellationToken cancellation) =>
            Task.FromResult(read(buffer, offset, count));

        public override void Write(byte[] buffer, int offset, int count) => write(buffer, offset, count);

        public override Task WriteAsync(byte[] buffer, int offset, int count, CancellationToken cancellation)
        {
            write(buffer, offset, count);
            return Task.CompletedTask;
        }

        public override void Flush() { }

        public override Task FlushAsync(CancellationToken cancellation) => Task.CompletedTask;

        public override long Seek(long offset, SeekOrigin origin) => throw new NotSupportedException();

        public override void SetLength(long value) => throw new NotSupportedException();
    }
}
