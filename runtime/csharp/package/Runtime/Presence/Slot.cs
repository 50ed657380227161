#nullable enable
using System;

namespace Headcount
{
    /// <summary>Names an ephemeral entry, and makes the commands for it.</summary>
    internal sealed record Slot
    {
        public Slot(SlotType type, string key, string name = "", string id = "")
        {
            Type = type;
            Key = key ?? throw new ArgumentNullException(nameof(key));
            Name = name ?? throw new ArgumentNullException(nameof(name));
            Id = id;
        }

        public SlotType Type { get; }
        public string Key { get; }
        public string Name { get; }
        /// <summary>Tells a player's presences apart.</summary>
        public string Id { get; }

        /// <summary>Whether it is the presence without an id, which belongs to the last process that has tracked it.</summary>
        public bool CanBeTakenOver => Type == SlotType.Presence && Id == "";

        public object[] Write(string value) => Type == SlotType.Presence
            ? new object[] { "TRACK", Key, Name, value, "ID", Id }
            : WithPrefix("OWNED", value);

        public object[] Reclaim(string value) => WithPrefix("RECLAIM", value);

        public object[] Remove() => Type switch
        {
            SlotType.Presence => new object[] { "UNTRACK", Key, Name, "ID", Id },
            SlotType.String => new object[] { "OWNED", "DEL", Key },
            SlotType.Field => new object[] { "OWNED", "HDEL", Key, Name },
            SlotType.Member => new object[] { "OWNED", "SREM", Key, Name },
            SlotType.Score => new object[] { "OWNED", "ZREM", Key, Name },
            _ => throw new InvalidOperationException(),
        };

        private object[] WithPrefix(string prefix, string value) => Type switch
        {
            SlotType.Presence => new object[] { prefix, "TRACK", Key, Name, value, "ID", Id },
            SlotType.String => new object[] { prefix, "SET", Key, value },
            SlotType.Field => new object[] { prefix, "HSET", Key, Name, value },
            SlotType.Member => new object[] { prefix, "SADD", Key, Name },
            SlotType.Score => new object[] { prefix, "ZADD", Key, value, Name },
            _ => throw new InvalidOperationException(),
        };
    }

    internal enum SlotType { Presence, String, Field, Member, Score }
}
