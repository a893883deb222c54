// Lets the ClaudeBench server decide on the tool calls of OpenCode 1 and 2. `claudebench init` installs this file.
import { execFile } from "node:child_process"
import { setTimeout as sleep } from "node:timers/promises"

const SERVER = "http://127.0.0.1:7420"
const TOKEN_FILE = "" // only for a server on another machine
const IS_REQUIRED = true // false in a repository, since colleagues may have no claudebench
const MCP_COMMAND = ["claudebench", "mcp", "--agent", "opencode"]
const HOOK_COMMAND = ["claudebench", "hook", "--agent", "opencode"]
const READING_TOOLS = [] // can run while the server is away
const TIMEOUT_MS = 10_000
const PING_MS = 5_000
const POLL_MS = 20
const APPROVAL_WAIT_S = 300 // a user may have to approve a call
const DIALOG_WAIT_S = 3600
const REQUESTS_MAX = 400 // in one event
const REPLY_FIELDS = ["deny", "args", "context", "answer", "message"]
const OWN_FIELDS = ["continue", "deny"] // a newer server sends one of them with any other field
const NEED_SERVER = ["SessionStart", "UserPromptSubmit", "PreToolUse"]
// The background service of version 2 keeps the environment of its first client, and runs the sessions of all others.
const INHERITED = process.argv.includes("--service") ? {} : process.env
const VARIABLES = { CLAUDEBENCH_TASK: INHERITED.CLAUDEBENCH_TASK ?? "", TRACEPARENT: INHERITED.TRACEPARENT ?? "" }
const { CLAUDEBENCH_IN_SANDBOX, CLAUDEBENCH_TOKEN } = process.env // in a sandbox, the task token is the only credential
if (CLAUDEBENCH_IN_SANDBOX) Object.assign(VARIABLES, { CLAUDEBENCH_IN_SANDBOX, CLAUDEBENCH_TOKEN })
const IS_REMOTE = Boolean(TOKEN_FILE || CLAUDEBENCH_IN_SANDBOX) // the server cannot see this process

// Sends an event to the server and returns the reply. The server can hold the reply for `waitS` seconds, but must
// answer /ping meanwhile. `controller` aborts the request.
async function post(body, waitS, controller) {
  const headers = { "content-type": "application/json", "claudebench-pids": String(process.pid) }
  if (CLAUDEBENCH_IN_SANDBOX) headers.authorization = `Bearer ${CLAUDEBENCH_TOKEN}`
  if (waitS) headers["claudebench-wait"] = String(waitS)
  if (VARIABLES.CLAUDEBENCH_TASK) headers["claudebench-task"] = VARIABLES.CLAUDEBENCH_TASK
  if (VARIABLES.TRACEPARENT) headers.traceparent = VARIABLES.TRACEPARENT
  const options = { proxy: false } // OpenCode would use HTTP_PROXY, also on this machine
  const abort = (error) => controller.abort(error)
  const ping = () => fetch(`${SERVER}/ping`, { ...options, signal: AbortSignal.timeout(PING_MS) }).catch(abort)
  const pings = setInterval(ping, PING_MS)
  const response = await fetch(`${SERVER}/hooks/opencode`, {
    method: "POST",
    headers,
    body,
    signal: AbortSignal.any([controller.signal, AbortSignal.timeout(TIMEOUT_MS + waitS * 1000)]),
    timeout: false, // Bun would end it after 5 minutes
    ...options,
  }).finally(() => clearInterval(pings))
  if (!response.ok) throw new Error(`status ${response.status}`)
  const reply = await response.json()
  const isKnown = (field) => REPLY_FIELDS.includes(field) || OWN_FIELDS.some((ownField) => ownField in reply)
  const isReply = reply?.constructor === Object && Object.keys(reply).every(isKnown)
  if (!isReply) throw new Error("another program has its port")
  return reply
}

// Sends an event through the hook program, which starts the server if necessary, or decides without it.
async function runHookProgram(body, waitS, { signal }, cwd) {
  const [program, ...words] = [...HOOK_COMMAND, "--wait", String(waitS)]
  const output = await new Promise((resolve, reject) => {
    const finish = (error, stdout, stderr) => {
      if (error?.code === 2) resolve(JSON.stringify({ deny: stderr.trim() }))
      else if (error) reject(new Error("its hook program failed"))
      else resolve(stdout)
    }
    const { stdin } = execFile(program, words, { signal, cwd, env: { ...process.env, ...VARIABLES } }, finish)
    stdin.on("error", () => {}).end(body)
  })
  return JSON.parse(output)
}

// OpenCode prints nothing while it waits to repeat a request. A worker reads this line, and can stop it.
function reportRetry(sessionID, waitMs) {
  if (VARIABLES.CLAUDEBENCH_TASK) console.error(JSON.stringify({ type: "claudebench.retry", sessionID, waitMs }))
}

// Nor does it print the start of a turn or of a tool call. A worker needs them to tell a long call from a stall.
function reportActivity(type, fields) {
  if (process.env.CLAUDEBENCH_REPORT_ACTIVITY) console.error(JSON.stringify({ type: `claudebench.${type}`, ...fields }))
}

// Returns the state and the handlers that both OpenCode versions use for the sessions in one directory.
// `closeDialog` answers a permission dialog.
function connect(directory, closeDialog) {
  const parents = new Map() // the session that started a subagent, by the session of the subagent
  const starts = new Map() // why a session starts, until its next message; then ""
  const calls = new Map() // the tool calls that run and their notes for the model, by their id
  const waits = new Set() // requests that a user may have to answer
  const turns = new Map() // the requests to models in the turn of each session

  // Sends a hook event in the form of Claude Code's. A subagent's event is attributed to its root session.
  function send(name, session, fields = {}, waitS = 0, controller = new AbortController()) {
    let root = session
    while (parents.has(root)) root = parents.get(root)
    const sender = { session_id: root, ...(root === session ? {} : { agent_id: session, agent_type: "task" }) }
    const body = JSON.stringify({ hook_event_name: name, cwd: directory, ...sender, ...fields })
    // Only the hook program finds the workspace for a remote server, and trusts a private certificate authority.
    if (TOKEN_FILE) return runHookProgram(body, waitS, controller, directory)
    return post(body, waitS, controller).catch((error) => {
      const isOver = controller.signal.aborted || error.name === "TimeoutError"
      if (isOver || !IS_REQUIRED || !NEED_SERVER.includes(name)) throw error
      return runHookProgram(body, waitS, controller, directory)
    })
  }

  const report = (...event) => send(...event).catch(() => ({})) // only a decision needs the server

  // Sends an event that may wait for the user. The request is aborted when its turn ends or its dialog closes.
  function hold(name, session, fields, waitS, dialog) {
    const wait = { session, dialog, controller: new AbortController() }
    waits.add(wait)
    return send(name, session, fields, waitS, wait.controller).finally(() => waits.delete(wait))
  }

  // Lets the guard decide on a tool call. Returns the changed parameters, or throws the reason for a denial.
  async function beforeTool(session, id, tool, input, ownId = session) {
    if (!parents.has(session)) reportActivity("call", { callID: id })
    // A request to our MCP server names only its session, so the server must find the call by that id.
    const call = { tool_name: tool, tool_input: input, tool_use_id: tool.startsWith("claudebench_") ? ownId : id }
    const reply = await hold("PreToolUse", session, call, APPROVAL_WAIT_S).catch((error) => {
      const mayRunUnchecked = !IS_REQUIRED || READING_TOOLS.includes(tool)
      if (mayRunUnchecked && !CLAUDEBENCH_IN_SANDBOX) return {}
      const problem = `The ClaudeBench server does not answer (${error.message}), so nothing checks this call.`
      throw new Error(`${problem} Ask the user to type: claudebench doctor`)
    })
    if ("deny" in reply) throw new Error(reply.deny)
    // The calls that a script of the tool `execute` makes have the id of the script.
    if (!calls.has(id)) calls.set(id, { call: { ...call, tool_input: { ...input, ...reply.args } }, notes: [] })
    calls.get(id).notes.push(reply.context)
    return reply.args
  }

  // Reports the result of a tool call. Returns the notes for the model that were collected before and after the call.
  async function afterTool(session, id, tool, input, output, metadata) {
    const { call, notes, answeredMs } = calls.get(id) ?? { call: { tool_name: tool, tool_use_id: id }, notes: [] }
    const result = { ...call, tool_name: tool, tool_input: input, tool_response: output, exit_code: metadata?.exit }
    const durationMs = answeredMs ? Date.now() - answeredMs : 0
    const reply = await report("PostToolUse", session, { ...result, duration_ms: durationMs })
    notes.push(reply.context)
    const isInsideScript = call.tool_name === "execute" && tool !== "execute"
    if (isInsideScript) return "" // the notes are returned when the script ends
    calls.delete(id)
    return notes.filter(Boolean).join("\n\n")
  }

  // Reports a prompt, preceded by the start of its session if that is new. Returns context for the model.
  async function beginTurn(session, prompt) {
    const source = starts.get(session) ?? "resume" // a session of an earlier process
    starts.set(session, "")
    if (!parents.has(session)) reportActivity("turn", { sessionID: session, isRunning: true })
    if (parents.has(session)) await report("SubagentStart", session)
    const start = source && !parents.has(session) ? await report("SessionStart", session, { source }) : {}
    const submitted = await report("UserPromptSubmit", session, { prompt })
    return [start.context, submitted.context].filter(Boolean).join("\n\n")
  }

  // Reports the tokens of one model request. OpenCode has them only after the request's tool calls.
  // A cost of 0 means that it knows no price.
  function count(session, id, model, { tokens: { input, output, reasoning, cache }, cost }) {
    const tokens = { input, cacheRead: cache.read, cacheWrite: cache.write, output: output + reasoning }
    const request = { id, atMs: Date.now(), model, ...tokens, microdollars: cost ? Math.round(cost * 1e6) : null }
    if (parents.has(session)) request.subagent = session
    turns.set(session, [...(turns.get(session) ?? []), request].slice(-REQUESTS_MAX))
    return report("Usage", session, { claudebench_usage: { requests: [request] } })
  }

  // Aborts the session's waiting requests, and reports the end of its turn.
  function endTurn(name, session, fields) {
    for (const wait of waits) if (wait.session === session) wait.controller.abort()
    const requests = turns.get(session) ?? [] // again, because the server may have been away
    turns.delete(session)
    // A Stop hook can continue the turn.
    if (name !== "Stop" && !parents.has(session)) reportActivity("turn", { isRunning: false })
    return report(parents.has(session) ? "SubagentStop" : name, session, { ...fields, claudebench_usage: { requests } })
  }

  // Requests an answer from the server while OpenCode shows its permission dialog. The first answer wins.
  async function openDialog(session, dialog, callID, tool, input) {
    const call = calls.get(callID)?.call ?? { tool_name: tool, tool_input: input }
    const { answer, message } = await hold("PermissionRequest", session, call, DIALOG_WAIT_S, dialog).catch(() => ({}))
    if (calls.has(callID)) calls.get(callID).answeredMs = Date.now()
    if (!["allow", "deny"].includes(answer)) return
    const reply = answer === "allow" ? "once" : "reject"
    await closeDialog(session, dialog, reply, message ? { message } : {}).catch(() => {}) // closed meanwhile
  }

  function dialogClosed(dialog) {
    for (const wait of waits) if (wait.dialog === dialog) wait.controller.abort()
  }

  async function endSession(session) {
    const wasKnown = starts.delete(session)
    if (!wasKnown) return
    const wasSubagent = parents.delete(session)
    if (!wasSubagent) await report("SessionEnd", session, { reason: "other" })
  }

  return { parents, starts, beforeTool, afterTool, beginTurn, count, endTurn, openDialog, dialogClosed, endSession }
}

// The entry point for OpenCode 1. Returns the plugin's hooks.
async function server({ client, directory }) {
  const bench = connect(directory, (_, requestID, reply, more) => {
    const request = { path: { requestID }, body: { reply, ...more }, headers: { "content-type": "application/json" } }
    return client._client.post({ url: "/permission/{requestID}/reply", ...request })
  })
  return {
    config: async (config) => {
      config.mcp = { ...config.mcp, claudebench: { type: "local", command: MCP_COMMAND } }
    },

    "tool.execute.before": async ({ tool, sessionID, callID }, { args }) => {
      // Its MCP requests name no session. Without an id, a server on another machine finds the call by its process.
      Object.assign(args, await bench.beforeTool(sessionID, callID, tool, args, IS_REMOTE ? "" : sessionID))
    },

    "tool.execute.after": async ({ tool, sessionID, callID, args }, output) => {
      const text = await bench.afterTool(sessionID, callID, tool, args, output?.output, output?.metadata)
      if (text && typeof output?.output === "string") output.output += `\n\n${text}`
      else if (text) output?.content?.push({ type: "text", text }) // the result of an MCP tool
    },

    "chat.message": async ({ sessionID }, { message, parts }) => {
      const text = await bench.beginTurn(sessionID, parts.map((part) => part.text ?? "").join("\n"))
      const place = { id: `prt_${message.id.slice(4)}z`, sessionID, messageID: message.id }
      if (text) parts.push({ ...place, type: "text", text, synthetic: true })
    },

    event: async ({ event: { type, properties: data } }) => {
      const session = data?.info?.id ?? data?.sessionID
      const callID = data?.tool?.callID
      if (type === "permission.asked") bench.openDialog(session, data.id, callID, data.permission, data.metadata)
      if (type === "permission.replied") bench.dialogClosed(data.requestID)
      if (type === "session.status" && data.status.type === "retry") reportRetry(session, data.status.next - Date.now())
      if (type === "session.created") bench.starts.set(session, "startup")
      if (type === "session.created" && data.info.parentID) bench.parents.set(session, data.info.parentID)
      if (type === "session.compacted") bench.starts.set(session, "compact")
      // A fork repeats the completed messages with new ids.
      const isAnswer = type === "message.updated" && data.info.finish && !data.info.time.completed
      if (isAnswer) await bench.count(data.info.sessionID, data.info.id, data.info.modelID, data.info)
      if (type === "session.idle") await bench.endTurn("Interrupt", session) // not Stop: nothing can continue the turn
      if (type === "session.deleted") await bench.endSession(session)
    },

    // Without this, an orderly exit would look like a crash.
    dispose: async () => {
      await Promise.all([...bench.starts.keys()].map(bench.endSession))
    },
  }
}

// The entry point for OpenCode 2. Registers the plugin's hooks, and returns a function that unloads it.
async function setup(ctx) {
  const { directory } = ctx.location
  const bench = connect(directory, (sessionID, requestID, decision, more) =>
    ctx.permission.reply({ sessionID, requestID, decision, ...more }),
  )

  // Registers a session on first sight. The plugin can be loaded after a session was created, or during its turn.
  async function registerSession(sessionID) {
    if (bench.starts.has(sessionID)) return
    const { parentID, time } = await ctx.session.get({ sessionID })
    if (parentID) bench.parents.set(sessionID, parentID)
    bench.starts.set(sessionID, time.idle ? "resume" : "startup")
  }

  // OpenCode does not wait for MCP servers, so the first request of a session would lack the tools.
  async function waitForTools() {
    for (const until = Date.now() + TIMEOUT_MS; Date.now() < until; await sleep(POLL_MS)) {
      if ((await ctx.tool.list()).some(({ id }) => id.startsWith("claudebench_"))) return
      const state = (await ctx.mcp.list()).data.find(({ name }) => name === "claudebench")?.status.status
      if (!["pending", "connected"].includes(state)) return
    }
  }
  let toolsReady

  await ctx.tool.hook("execute.before", async (call) => {
    await registerSession(call.sessionID)
    const changed = await bench.beforeTool(call.sessionID, call.id, call.tool, call.input)
    if (changed) call.input = { ...call.input, ...changed }
  })

  await ctx.tool.hook("execute.after", async (call) => {
    const { content = [] } = call.result ?? {}
    const parts = typeof content === "string" ? [{ type: "text", text: content }] : content
    const output = call.error?.message ?? parts.map((part) => part.text ?? "").join("\n")
    const text = await bench.afterTool(call.sessionID, call.id, call.tool, call.input, output, call.result?.metadata)
    if (text && parts.length) call.result = { ...call.result, content: [...parts, { type: "text", text }] }
    else if (text) await ctx.session.synthetic({ sessionID: call.sessionID, text, resume: false })
  })

  await ctx.session.hook("prompt", async ({ sessionID, prompt }) => {
    await registerSession(sessionID)
    const text = await bench.beginTurn(sessionID, prompt.text)
    toolsReady ??= waitForTools().catch(() => {})
    await toolsReady
    if (text) await ctx.session.synthetic({ sessionID, text, resume: false })
  })

  await ctx.session.hook("experimental.idle", async ({ sessionID, background }) => {
    const { context: text } = await bench.endTurn("Stop", sessionID, { background_tasks: background })
    if (text) await ctx.session.synthetic({ sessionID, text })
  })

  // Without `codemode: false`, the model could call the tools only from a script.
  const mcp = { type: "local", command: MCP_COMMAND, environment: VARIABLES, codemode: false }
  await ctx.mcp.transform((servers) => servers.set("claudebench", mcp))

  const unloaded = new AbortController()
  const models = new Map() // of the latest request, by the session
  async function followEvents() {
    for await (const { id, type, data, location } of ctx.event.subscribe({ signal: unloaded.signal })) {
      const isUnloaded = type === "location.shutdown" && location?.directory === directory
      if (isUnloaded) for (const session of bench.starts.keys()) bench.endSession(session)
      const session = data?.sessionID
      if (!bench.starts.has(session)) continue // of another directory
      if (type === "permission.asked") bench.openDialog(session, data.id, data.source?.id, data.action, data.metadata)
      if (type === "permission.replied") bench.dialogClosed(data.requestID)
      if (type === "session.retry.scheduled") reportRetry(session, data.error?.retryAfterMs ?? data.at - Date.now())
      if (type === "session.step.started") models.set(session, data.model.id)
      const hasCounts = data.tokens?.cache && /^session\.(step|compaction)\./.test(type)
      if (hasCounts) bench.count(session, id, data.model?.id ?? models.get(session) ?? "", data)
      if (type === "session.compaction.ended") bench.starts.set(session, "compact")
      if (/^session\.execution\.(interrupted|failed)$/.test(type)) bench.endTurn("Interrupt", session)
      if (type === "session.deleted" || type === "session.archived") bench.endSession(session)
    }
  }
  followEvents().catch(() => {})
  return () => unloaded.abort()
}

// The plugin of a repository must not replace the user's plugin.
export default { id: IS_REQUIRED ? "claudebench" : "claudebench-project", server, setup }
