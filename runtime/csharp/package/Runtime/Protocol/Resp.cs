#nullable enable
using System;
using System.Collections.Generic;
using System.Globalization;
using System.IO;
using System.Text;

namespace Headcount
{
    /// <summary>The encoding of RESP2, the Redis protocol.</summary>
    internal static class Resp
    {
        private const int MaxLength = 512 << 20;
        private const int MaxLineBytes = 1 << 20;
        private const int MaxDepth = 128;

        public static byte[] Encode(params object[] command)
        {
            var output = new MemoryStream();
            output.Write(ToBytes($"*{command.Length}\r\n"));
            foreach (var argument in command)
            {
                var bytes = ToBytes(argument);
                output.Write(ToBytes($"${bytes.Length}\r\n"));
                output.Write(bytes);
                output.Write(ToBytes("\r\n"));
            }
            return output.ToArray();
        }

        public static byte[] ToBytes(object? argument) => argument switch
        {
            byte[] bytes => bytes,
            string text => Encoding.UTF8.GetBytes(text),
            _ => ToBytes(Json.FormatNumber(argument) ?? throw new ArgumentException(
                $"An argument must be a string, a number or a byte[], but is {argument?.GetType().Name ?? "null"}.")),
        };

        public static Reply Read(Stream input, int depth = 0)
        {
            var type = (char)ReadByte(input);
            if (type is '+' or '-' or ':')
                return new Reply(ReadLine(input), isError: type == '-');
            if (type is not ('$' or '*'))
                throw new IOException("the reply is not in the Redis protocol; check the port and UseTls");
            var length = int.Parse(Encoding.ASCII.GetString(ReadLine(input)), CultureInfo.InvariantCulture);
            if (length < 0)
                return new Reply();
            if (length > MaxLength || depth > MaxDepth)
                throw new IOException("the reply is too long or too deeply nested");
            if (type == '$')
                return new Reply(ReadString(input, length));
            var items = new List<Reply>();
            while (items.Count < length)
                items.Add(Read(input, depth + 1));
            return new Reply(items: items.ToArray());
        }

        private static byte[] ReadString(Stream input, int length)
        {
            var bytes = new byte[length];
            for (var filled = 0; filled < length;)
            {
                var count = input.Read(bytes, filled, length - filled);
                filled += count > 0 ? count : throw Closed();
            }
            ReadLine(input);
            return bytes;
        }

        private static byte[] ReadLine(Stream input)
        {
            var line = new List<byte>();
            for (var next = ReadByte(input); next != '\r'; next = ReadByte(input))
                line.Add(line.Count < MaxLineBytes ? next : throw new IOException("a line of the reply is too long"));
            ReadByte(input);
            return line.ToArray();
        }

        private static byte ReadByte(Stream input)
        {
            var next = input.ReadByte();
            return next >= 0 ? (byte)next : throw Closed();
        }

        public static IOException Closed() => new("the node has closed the connection");
    }
}
