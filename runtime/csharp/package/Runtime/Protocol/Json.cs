#nullable enable
using System;
using System.Collections;
using System.Collections.Generic;
using System.Globalization;
using System.Linq;
using System.Text.RegularExpressions;

namespace Headcount
{
    /// <summary>The JSON of <c>MATCH</c> and of presence channels. .NET Standard has no reader that works without reflection.</summary>
    internal sealed class Json
    {
        private const int MaxDepth = 256;
        private static readonly CultureInfo Invariant = CultureInfo.InvariantCulture;
        private static readonly Regex Token = new(@"""(?>[^""\\]+|\\.)*""|[-+.\w]+|[^\s,:]");

        private Match next;

        private Json(string text) => next = Token.Match(text);

        /// <summary>Reads what a node has written. That is valid, so commas and colons are skipped.</summary>
        public static Dictionary<string, object?> ReadObject(string text) =>
            (Dictionary<string, object?>)new Json(text).ReadValue(0)!;

        /// <summary>Converts a list that has been read. A missing one is empty.</summary>
        public static T[] ArrayOf<T>(object? list) => ((List<object?>?)list)?.Cast<T>().ToArray() ?? Array.Empty<T>();

        private object? ReadValue(int depth)
        {
            if (!next.Success || depth > MaxDepth)
                throw new FormatException("the JSON is incomplete or too deeply nested");
            if (Skip("{"))
            {
                var fields = new Dictionary<string, object?>();
                while (!Skip("}"))
                    fields[(string)ReadValue(depth + 1)!] = ReadValue(depth + 1);
                return fields;
            }
            if (Skip("["))
            {
                var items = new List<object?>();
                while (!Skip("]"))
                    items.Add(ReadValue(depth + 1));
                return items;
            }
            var token = next.Value;
            next = next.NextMatch();
            return token switch
            {
                "null" => null,
                "true" => true,
                "false" => false,
                // Each escape of JSON has the same meaning in a regular expression.
                _ when token[0] == '"' => Regex.Unescape(token[1..^1]),
                _ when long.TryParse(token, NumberStyles.Integer, Invariant, out var integer) => integer,
                _ when ulong.TryParse(token, NumberStyles.Integer, Invariant, out var integer) => integer,
                _ => double.Parse(token, Invariant),
            };
        }

        private bool Skip(string token)
        {
            if (next.Value != token)
                return false;
            next = next.NextMatch();
            return true;
        }

        public static string Write(object? value, int depth = 0) => value switch
        {
            _ when depth > MaxDepth => throw new ArgumentException("The attributes are too deeply nested."),
            null => "null",
            bool flag => flag ? "true" : "false",
            string text => '"' + Regex.Replace(text, @"[""\\\x00-\x1f]", it => $"\\u{(int)it.Value[0]:x4}") + '"',
            IDictionary fields => '{' + Join(fields.Keys, key => $"{Write(key)}:{Write(fields[key], depth + 1)}") + '}',
            IEnumerable items => '[' + Join(items, item => Write(item, depth + 1)) + ']',
            _ => FormatNumber(value) ?? throw new ArgumentException(
                $"An attribute must be a string, number, bool, list or dictionary, but is {value.GetType().Name}."),
        };

        private static string Join(IEnumerable items, Func<object, string> write) =>
            string.Join(",", items.Cast<object>().Select(write));

        /// <summary>Returns null if the value is not a number.</summary>
        public static string? FormatNumber(object? value) => value switch
        {
            float or double => ((IFormattable)value).ToString("R", Invariant),
            sbyte or byte or short or ushort or int or uint or long or ulong or decimal =>
                Convert.ToString(value, Invariant),
            _ => null,
        };
    }
}
