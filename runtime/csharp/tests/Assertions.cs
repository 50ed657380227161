using System.Collections;

static class Assertions
{
    /// <summary>Compares by content, so that it also works for collections.</summary>
    public static void Equal<T>(T actual, T expected)
    {
        if (Describe(actual) != Describe(expected))
            throw new Exception($"expected {Describe(expected)}, but got {Describe(actual)}");
    }

    private static string Describe(object? value) => value switch
    {
        null => "null",
        string text => $"\"{text}\"",
        IDictionary fields => Describe(fields.Keys.Cast<object>().Select(key => new[] { key, fields[key] })),
        IEnumerable items => $"[{string.Join(", ", items.Cast<object>().Select(Describe))}]",
        _ => $"{value}",
    };

    public static T Throws<T>(Action action) where T : Exception
    {
        try
        {
            action();
        }
        catch (T error)
        {
            return error;
        }
        throw new Exception($"expected {typeof(T).Name}");
    }
}
