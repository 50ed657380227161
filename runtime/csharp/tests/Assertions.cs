using System.Text.Json;

static class Assertions
{
    /// <summary>Compares by content, so that it also works for collections.</summary>
    public static void Equal<T>(T actual, T expected)
    {
        var actualJson = JsonSerializer.Serialize(actual);
        var expectedJson = JsonSerializer.Serialize(expected);
        if (actualJson != expectedJson)
            throw new Exception($"expected {expectedJson}, but got {actualJson}");
    }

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
