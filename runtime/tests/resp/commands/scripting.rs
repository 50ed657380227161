//! Lua scripts: the script cache, the sandbox and the limits. `differential` compares the results
//! of ordinary scripts with those of a Redis.

use headcount::config::RespMode;

use super::*;
use crate::wire::encode_command;

const NO_SCRIPT: &str = "-NOSCRIPT No matching script. Please use EVAL.";

fn start_primary(name: &str, change: impl FnOnce(&mut Config)) -> Node {
    start_with(name, |config| {
        config.resp.mode = RespMode::Primary;
        change(config);
    })
}

fn one_node() -> (Node, Client) {
    let node = start_primary("a", |_| {});
    let client = connect(&node);
    (node, client)
}

fn call(client: &mut Client, args: &[&str]) -> String {
    client.send(encode_command(args)).read_reply()
}

fn eval(client: &mut Client, script: &str) -> String {
    call(client, &["EVAL", script, "0"])
}

fn load(client: &mut Client, script: &str) -> String {
    let digest = call(client, &["SCRIPT", "LOAD", script]);
    digest.trim_matches('"').to_owned()
}

/// Runs lines such as `return 1 -> :1`, and checks that each reply contains the expected text.
#[track_caller]
fn assert_scripts(client: &mut Client, lines: &str) {
    for line in lines.trim().lines() {
        let (script, expected) = line.trim().split_once(" -> ").unwrap();
        let reply = eval(client, script);
        assert!(reply.contains(expected), "{script}\n   returned {reply}");
    }
}

#[test]
fn local_mode_refuses_scripts_and_names_the_setting() {
    let node = single_node();
    for command in ["EVAL return 0", "EVALSHA a 0", "SCRIPT FLUSH"] {
        let reply = connect(&node).call(command);
        assert!(reply.contains("resp.mode"), "{reply}");
    }
}

#[test]
fn a_loaded_script_runs_through_another_node_and_after_a_failover() {
    let first = start_primary("a", |_| {});
    let seeds = vec![first.me().addr.to_string()];
    let second = start_primary("b", |config| config.seeds = seeds);
    let mut client = connect(&second);
    let digest = load(&mut client, "return redis.call('INCR', KEYS[1])");
    let increment = format!("EVALSHA {digest} 1 count");
    assert_eq!(client.call(&increment), ":1");
    assert_eq!(connect(&first).call(&increment), ":2");
    block_on(first.leave());
    assert_eq!(client.call(&increment), ":3");
    assert_eq!(client.call("KEYS *"), r#"*["count"]"#);
    assert_eq!(client.call("FLUSHALL"), "+OK");
    assert_eq!(client.call(&increment), ":1");
    assert_eq!(client.call("SCRIPT FLUSH"), "+OK");
    assert_eq!(client.call(&increment), NO_SCRIPT);
}

#[test]
fn scripts_of_eval_are_evicted_before_loaded_ones() {
    let (_node, mut client) = one_node();
    let loaded = load(&mut client, "return 'loaded'");
    eval(&mut client, "return 'evaluated first'");
    let promoted = load(&mut client, "return 'evaluated first'");
    let store_many = |client: &mut Client, command: fn(&str) -> Vec<u8>| {
        for n in 0..1010 {
            client.send(command(&format!("return {n}")));
        }
        (0..1010).for_each(|_| assert!(!client.read_reply().starts_with('-')));
        assert_eq!(client.call("HLEN headcount:scripts:1"), ":1000");
    };
    store_many(&mut client, |body| encode_command(&["EVAL", body, "0"]));
    let exists = format!("SCRIPT EXISTS {loaded} {promoted}");
    assert_eq!(client.call(&exists), "*[:1 :1]");
    store_many(&mut client, |body| {
        encode_command(&["SCRIPT", "LOAD", body])
    });
    let newest = load(&mut client, "return 'newest'");
    assert_eq!(client.call(&format!("EVALSHA {newest} 0")), r#""newest""#);
}

#[test]
fn a_stored_body_with_another_digest_is_not_run() {
    let (_node, mut client) = one_node();
    let digest = "0".repeat(40);
    client.call(&format!("HSET headcount:scripts:1 {digest} return(1)"));
    assert_eq!(client.call(&format!("EVALSHA {digest} 0")), NO_SCRIPT);
}

#[test]
fn a_script_reaches_nothing_outside_the_sandbox() {
    let (_node, mut client) = one_node();
    for name in "io os debug package require module dofile loadfile print newproxy getfenv setfenv"
        .split(' ')
    {
        let missing = format!("return {name} -> nonexistent global variable '{name}'");
        assert_scripts(&mut client, &missing);
    }
    assert_scripts(
        &mut client,
        r#"return type(string.dump) .. type(("").dump) -> "nilnil"
        return select(2, loadstring("\27Lua")) -> cannot load bytecode
        local left = {"Lua", "\27"} return select(2, load(function() return table.remove(left) end)) -> cannot load bytecode
        return loadstring("return io")() -> nonexistent global variable 'io'
        return loadstring("return ARGV and 7")() -> :7
        return redis.call("EVAL", "return 1", 0) -> not allowed from script
        return redis.call("SUBSCRIBE", "a") -> not allowed from script
        return redis.call("MULTI") -> not allowed from script
        return redis.call("CLIENT", "REPLY", "OFF") -> not allowed from script"#,
    );
    assert!(eval(&mut client, "\x1bLua").contains("cannot load bytecode"));
}

#[test]
fn a_script_changes_nothing_that_the_next_one_sees() {
    let (_node, mut client) = one_node();
    for script in [
        "leak = 1",
        "_G.leak = 1",
        "redis = nil",
        "redis.call = nil",
        "string.len = nil",
        "rawset(_G, 'leak', 1)",
        "rawset(math, 'floor', 1)",
        "rawget(_G, 'table').insert = nil",
        "table.insert(cjson, 1)",
        "cjson.new().encode = nil",
        "setmetatable(_G, nil)",
        "getmetatable(_G).__index = {}",
        "getmetatable('').__index = {}",
        "getmetatable('').__index.len = nil",
        "loadstring('leak = 1')()",
        "coroutine.wrap(function() leak = 1 end)()",
    ] {
        assert_scripts(&mut client, &format!("{script} -> readonly table"));
    }
    assert_scripts(
        &mut client,
        r#"collectgarbage("stop") -> supports only
        KEYS.leak = 1 redis.setresp(3) cjson.encode_number_precision(1) return 1 -> :1
        return {type(KEYS.leak), type(redis.call("GET", "a")), cjson.encode(1.25)} -> *["nil" "boolean" "1.25"]"#,
    );
    let [first, second] = [(); 2].map(|()| {
        ["math.randomseed(1)", ""]
            .map(|seed| eval(&mut client, &format!("{seed} return math.random(2^50)")))
    });
    assert_eq!(first[0], second[0]);
    assert_ne!(first[1], second[1]);
}

/// Without the timeout, each of these would run for minutes or for ever.
#[test]
fn no_script_evades_the_timeout() {
    let node = start_primary("a", |config| {
        config.resp.script_timeout = Duration::from_millis(20);
    });
    let mut client = connect(&node);
    let stopped = "-ERR the script was stopped after 20ms, the limit of `resp.script_timeout`";
    let spin = "local function spin() while true do end end";
    let text = "local text = ('a'):rep(1e6)";
    let tree = "local tree = {} for i = 1, 100 do tree = {tree, tree} end";
    for script in [
        "while true do end",
        "while true do redis.pcall('PING') end",
        &format!("{spin} while true do pcall(spin) end"),
        &format!("{spin} while true do xpcall(spin, spin) end"),
        &format!("{spin} xpcall(error, spin) return 1"),
        &format!("{spin} while true do coroutine.resume(coroutine.create(spin)) end"),
        &format!("{spin} while true do pcall(coroutine.wrap(spin)) end"),
        &format!("{spin} while true do load(spin) end"),
        &format!("{spin} return tostring(setmetatable({{}}, {{__tostring = spin}}))"),
        "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(60)",
        "return ('a'):rep(50):find(('a*'):rep(30) .. 'b')",
        "return ('a'):rep(50):match(('a-'):rep(30) .. 'b')",
        "return ('a'):rep(50):gsub(('a*'):rep(30) .. 'b', '')",
        "return ('a'):rep(50):gsub(('a*'):rep(30) .. 'b', {})",
        "return ('a'):rep(50):gmatch(('a*'):rep(30) .. 'b')()",
        &format!("{text} return text:rep(9):find(text .. 'b', 1, true)"),
        &format!("{text} return text:find('%bab')"),
        &format!("{text} return text:gsub('', ('%0'):rep(1e5))"),
        &format!("{text} while true do text:upper() end"),
        "while true do string.rep('', 2^31 - 1) end",
        "local list = {('a'):rep(7000):byte(1, -1)} while true do table.sort(list) end",
        "local list = {} while true do table.insert(list, -4e5, 1) end",
        "return loadstring('local a return a' .. (' or a'):rep(2e5))",
        &format!("{tree} return tree"),
        &format!("{tree} return cjson.encode(tree)"),
        &format!("{tree} return cmsgpack.pack(tree)"),
    ] {
        let reply = eval(&mut client, script);
        assert!(reply.starts_with(stopped), "{script}\n   returned {reply}");
    }
    // A stall stops even this script.
    until("a short script ends in time", || {
        let reply = eval(&mut client, "return 1");
        assert!(reply == ":1" || reply.starts_with(stopped), "{reply}");
        reply == ":1"
    });
}

#[test]
#[ignore = "slow"]
fn a_script_is_stopped_at_the_limits_of_size() {
    let (_node, mut client) = one_node();
    assert_scripts(
        &mut client,
        r#"return #("a"):rep(60 * 2^20) -> :62914560
        return #("a"):rep(128 * 2^20) -> limit of 128 MiB
        return #("a"):rep(2^60) -> limit of 128 MiB
        local text = "a" while true do text = text .. text end -> limit of 128 MiB
        local all, text = {}, ("a"):rep(2^20) for i = 1, 128 do all[i] = text .. i end -> limit of 128 MiB
        return ("a"):rep(2^20):gsub("^.*", ("%0"):rep(129)) -> limit of 128 MiB
        local all, text = {}, ("a"):rep(2^20) for i = 1, 129 do all[i] = text end return cmsgpack.pack(all) -> limit of 128 MiB
        local all, text = {}, ("a"):rep(2^20) for i = 1, 100 do all[i] = text end return redis.call("MGET", unpack(all)) -> a command is limited to
        local text = ("a"):rep(2^20 - 33) for i = 1, 64 do redis.call("SET", "a", text) end return 1 -> :1
        local text = ("a"):rep(2^20 - 32) for i = 1, 64 do redis.call("SET", "a", text) end -> limit of 64 MiB
        return redis.call("RPUSH", "list", unpack({("1"):rep(7900):byte(1, -1)})) -> :7900
        return redis.call("RPUSH", "copy", unpack(redis.call("LRANGE", "list", 0, -1))) -> :7900
        return cmsgpack.unpack(("\1"):rep(8001)) -> fewer than 8000 values
        return struct.unpack(("b"):rep(8001), ("a"):rep(8001)) -> fewer than 8000 values
        return unpack({}, -2^31, 2^31 - 1) -> too many results
        return unpack({("a"):rep(7000):byte(1, -1)}, 1, 8001) -> -ERR too many results
        table.insert({}, -2^31, 1) -> out of bounds"#,
    );
    let longest = format!("return 1{}", " ".repeat((20 << 20) - 8));
    assert_eq!(eval(&mut client, &longest), ":1");
    assert!(eval(&mut client, &format!("{longest} ")).contains("max_value_bytes"));
}

#[test]
fn a_script_cannot_continue_after_a_failed_allocation() {
    let (_node, mut client) = one_node();
    for allocation in [
        "string.rep, 'a', 2^22",
        "function() return {cmsgpack.unpack(packed)} end",
        "redis.call, 'MGET', unpack(words)",
        "cjson.encode, words",
        "loadstring, 'return \"' .. #kept .. padding .. '\"'",
        "coroutine.wrap(function() return padding .. #kept end)",
    ] {
        let script = format!(
            r#"local words, packed, kept = {{}}, ("\161a"):rep(5000), {{}}
            local padding = ("p"):rep(2^16)
            for i = 1, 5000 do words[i] = "word" .. i end
            for i = 1, 31 do kept[i] = string.rep("a", 2^22 - i) end
            while true do words[1] = #kept kept[#kept + 1] = {{pcall({allocation})}} kept[#kept + 1] = padding .. #kept end"#
        );
        let reply = eval(&mut client, &script);
        assert!(reply.contains("limit of 128 MiB"), "{allocation}: {reply}");
        assert_eq!(eval(&mut client, "return 1"), ":1");
    }
}

#[test]
fn garbage_does_not_reach_the_memory_limit() {
    let (_node, mut client) = one_node();
    // Many small objects made a cycle of the incremental collector take many allocations.
    let script = "local kept, text, piece = {}, '', ('x'):rep(600)
        for i = 1, 50000 do kept[i] = {} end
        for i = 1, 1000 do text = text .. piece end
        return #text";
    assert_eq!(eval(&mut client, script), ":600000");
}

#[test]
fn the_timeout_covers_the_writing_of_the_result() {
    let node = start_primary("a", |config| {
        config.resp.script_timeout = Duration::from_millis(20);
    });
    // 400 MiB, which is within the limit of a reply and takes far longer than that to write.
    let script = "local all, text = {}, ARGV[1] for i = 1, 400 do all[i] = text end return all";
    let reply = call(
        &mut connect(&node),
        &["EVAL", script, "0", &"a".repeat(1 << 20)],
    );
    assert!(reply.starts_with("-ERR the script was stopped after 20ms"));
}

#[test]
fn deep_and_cyclic_values_give_errors() {
    let (_node, mut client) = one_node();
    let nested = |depth: usize| format!("local t = {{}} for i = 2, {depth} do t = {{t}} end");
    let (deepest, too_deep) = (nested(128), nested(129));
    let cyclic = "local t = {} t.map = {t}";
    // Recurses in C as far as Lua allows, and then in Rust.
    let below_c_calls = |work: &str| {
        format!(
            "{deepest} local function f() local ok, result = pcall(f) \
             if ok then return result end return {work} end return f()"
        )
    };
    let lines = [
        format!("{deepest} return t -> *[*[]]"),
        format!("{too_deep} return t -> more than 128 nested tables"),
        format!("{cyclic} return t -> more than 128 nested tables"),
        format!("{deepest} return #cjson.decode(cjson.encode(t)) -> :1"),
        format!("{too_deep} return cjson.encode(t) -> excessive nesting (129)"),
        format!("{cyclic} cjson.encode_max_depth(1e6) cjson.encode(t) -> excessive nesting (129)"),
        "cjson.decode(('['):rep(1e5)) -> too many nested data structures (129)".to_owned(),
        format!("{deepest} return #cmsgpack.unpack(cmsgpack.pack(t)) -> :1"),
        format!("{too_deep} return cmsgpack.pack(t) -> more than 128 nested tables"),
        format!("{cyclic} return cmsgpack.pack(t) -> more than 128 nested tables"),
        r"cmsgpack.unpack(('\145'):rep(1e5)) -> more than 128 nested tables".to_owned(),
        "return ('a'):rep(199):find(('a?'):rep(199)) -> :1".to_owned(),
        "return ('a'):rep(200):find(('a?'):rep(200)) -> pattern too complex".to_owned(),
        "local function f() return 1 + f() end f() -> stack overflow".to_owned(),
        "local function f() coroutine.wrap(f)() end f() -> stack overflow".to_owned(),
        "local function f() table.sort({1, 2}, f) end f() -> stack overflow".to_owned(),
        "local function f() ('a'):gsub('a', f) end f() -> stack overflow".to_owned(),
        format!("return {} -> too many syntax levels", "(".repeat(1000)),
        format!("{} -> :1", below_c_calls("#cjson.decode(cjson.encode(t))")),
        format!(
            "{cyclic} local c = t {} -> nesting",
            below_c_calls("cjson.encode(c)")
        ),
        format!(
            "{cyclic} local c = t {} -> nested",
            below_c_calls("cmsgpack.pack(c)")
        ),
    ];
    assert_scripts(&mut client, &lines.join("\n"));
}

#[test]
fn a_script_runs_inside_a_transaction_and_never_blocks() {
    let (_node, mut client) = one_node();
    assert_eq!(client.call("MULTI"), "+OK");
    assert_eq!(
        eval(&mut client, "return redis.call('INCR', 'a')"),
        "+QUEUED"
    );
    assert_eq!(eval(&mut client, "return {1, {err = 'NO x'}}"), "+QUEUED");
    assert_eq!(client.call("INCR a"), "+QUEUED");
    assert_eq!(client.call("EXEC"), "*[:1 *[:1 -NO x] :2]");
    assert_scripts(
        &mut client,
        "return redis.call('WAIT', 1, 0) -> :0
        redis.pcall('SELECT', 99) return 1 -> :1",
    );
    assert_eq!(client.call("GET a"), r#""2""#);
}

#[test]
fn the_scripts_of_a_transaction_share_a_time_limit() {
    let node = start_primary("a", |config| {
        config.resp.script_timeout = Duration::from_millis(20);
    });
    let mut client = connect(&node);
    client.call("MULTI");
    let five_ms = "local function us() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end
        local from = us() while us() < from + 5000 do end";
    for _ in 0..100 {
        eval(&mut client, five_ms);
    }
    let reply = client.call("EXEC");
    assert!(reply.starts_with("-EXECABORT") && reply.contains("script_timeout"));
}

#[test]
fn a_read_only_script_may_read_a_stream() {
    let (_node, mut client) = one_node();
    let script = "return redis.call('XREAD', 'STREAMS', 's', '0')";
    assert_eq!(call(&mut client, &["EVAL_RO", script, "0"]), "$-1");
}
