// Lets the ClaudeBench server decide on the tool calls of OpenCode. `claudebench init` installs this file.
import { readFileSync } from "node:fs"

const SERVER = "http://127.0.0.1:7420"
const TOKEN_FILE = "" // only for a server on another machine
const IS_REQUIRED = true // false in a repository, since colleagues may have no claudebench
const MCP_COMMAND = ["claudebench", "mcp", "--agent", "opencode"]
const READING_TOOLS = [] // can run while the server is away
const TIMEOUT_MS = 10_000
const PING_MS = 5_000
const APPROVAL_WAIT_S = 300 // a person may have to approve a call
const DIALOG_WAIT_S = 3600
const REPLY_FIELDS = ["deny", "args", "context", "answer", "message"]

export const ClaudeBench = async ({ client, directory }) => {
  const parents = new Map() // the session that started a subagent, by the session of the subagent
  const starts = new Map() // why a session starts, until its next message; then ""
  const notes = new Map() // for the model, by the call that they are about
  const calls = new Map() // the tool calls that run, by their id
  const waits = new Map() // requests that a person may have to answer, by the id of the call or of the dialog

  // The server can hold the reply for `waitS` seconds, but must answer /ping meanwhile.
  async function send(name, session, fields = {}, waitS = 0, end = new AbortController()) {
    const parent = parents.get(session)
    const sender = parent ? { session_id: parent, agent_id: session, agent_type: "task" } : { session_id: session }
    const headers = { "content-type": "application/json", "claudebench-pids": String(process.pid) }
    if (waitS) headers["claudebench-wait"] = String(waitS)
    if (process.env.CLAUDEBENCH_TASK) headers["claudebench-task"] = process.env.CLAUDEBENCH_TASK
    if (process.env.TRACEPARENT) headers.traceparent = process.env.TRACEPARENT
    if (TOKEN_FILE) headers.authorization = `Bearer ${readFileSync(TOKEN_FILE, "utf8").trim()}`
    const options = TOKEN_FILE ? {} : { proxy: false } // OpenCode would use HTTP_PROXY, also on this machine
    const ping = () =>
      fetch(`${SERVER}/ping`, { ...options, signal: AbortSignal.timeout(PING_MS) }).catch((error) => end.abort(error))
    const pings = setInterval(ping, PING_MS)
    const response = await fetch(`${SERVER}/hooks/opencode`, {
      method: "POST",
      headers,
      body: JSON.stringify({ hook_event_name: name, cwd: directory, ...sender, ...fields }),
      signal: AbortSignal.any([end.signal, AbortSignal.timeout(TIMEOUT_MS + waitS * 1000)]),
      timeout: false, // Bun would end it after 5 minutes
      ...options,
    }).finally(() => clearInterval(pings))
    if (!response.ok) throw new Error(`status ${response.status}`)
    const reply = await response.json()
    const isReply = reply?.constructor === Object && Object.keys(reply).every((field) => REPLY_FIELDS.includes(field))
    if (!isReply) throw new Error("another program has its port")
    return reply
  }

  const report = (...event) => send(...event).catch(() => ({})) // only a decision needs the server

  // Asks for an answer elsewhere while OpenCode shows its dialog. The first answer counts.
  async function answerDialog({ id, sessionID, permission, metadata, tool }) {
    const end = new AbortController()
    waits.set(id, { sessionID, end })
    const call = calls.get(tool?.callID) ?? { tool_name: permission, tool_input: metadata }
    const { answer, message } = await send("PermissionRequest", sessionID, call, DIALOG_WAIT_S, end).catch(() => ({}))
    if (!waits.delete(id) || !["allow", "deny"].includes(answer)) return
    const body = { reply: answer === "allow" ? "once" : "reject", ...(message ? { message } : {}) }
    const headers = { "content-type": "application/json" }
    await client._client.post({ url: "/permission/{requestID}/reply", path: { requestID: id }, body, headers })
  }

  return {
    config: async (config) => {
      config.mcp = { ...config.mcp, claudebench: { type: "local", command: MCP_COMMAND } }
    },

    "tool.execute.before": async ({ tool, sessionID, callID }, output) => {
      const call = { tool_name: tool, tool_input: output.args, tool_use_id: callID }
      const end = new AbortController()
      waits.set(callID, { sessionID, end })
      const reply = await send("PreToolUse", sessionID, call, APPROVAL_WAIT_S, end).catch((error) => {
        if (!IS_REQUIRED || READING_TOOLS.includes(tool)) return {}
        const problem = `The ClaudeBench server does not answer (${error.message}), so nothing checks this call.`
        throw new Error(`${problem} Ask the user to type: claudebench up --detach`)
      }).finally(() => waits.delete(callID))
      if (reply.deny) throw new Error(reply.deny)
      Object.assign(output.args, reply.args)
      if (reply.context) notes.set(callID, reply.context)
      calls.set(callID, { ...call, tool_input: output.args })
    },

    "tool.execute.after": async ({ tool, sessionID, callID, args }, output) => {
      calls.delete(callID)
      const result = { tool_name: tool, tool_input: args, tool_use_id: callID, tool_response: output?.output }
      const { context } = await report("PostToolUse", sessionID, result)
      const text = [notes.get(callID), context].filter(Boolean).join("\n\n")
      if (text && typeof output?.output === "string") output.output += `\n\n${text}`
      notes.delete(callID)
    },

    "chat.message": async ({ sessionID }, { message, parts }) => {
      const prompt = parts.map((part) => part.text ?? "").join("\n")
      const source = starts.get(sessionID) ?? "resume" // a session of an earlier process
      starts.set(sessionID, "")
      const isNew = source && !parents.has(sessionID)
      const start = isNew ? await report("SessionStart", sessionID, { source }) : {}
      const submitted = await report("UserPromptSubmit", sessionID, { prompt })
      const text = [start.context, submitted.context].filter(Boolean).join("\n\n")
      const place = { id: `prt_${message.id.slice(4)}z`, sessionID, messageID: message.id }
      if (text) parts.push({ ...place, type: "text", text, synthetic: true })
    },

    event: async ({ event: { type, properties } }) => {
      const session = properties?.info?.id ?? properties?.sessionID
      if (type === "permission.asked") answerDialog(properties)
      for (const [id, wait] of waits) {
        const isAnswered = type === "permission.replied" && id === properties.requestID
        const isStopped = type === "session.idle" && wait.sessionID === session
        if ((isAnswered || isStopped) && waits.delete(id)) wait.end.abort()
      }
      if (type === "session.created") starts.set(session, "startup")
      if (type === "session.compacted") starts.set(session, "compact")
      if (type === "session.created" && properties.info.parentID) {
        parents.set(session, properties.info.parentID)
        await report("SubagentStart", session)
      }
      if (type === "session.idle" && parents.has(session)) await report("SubagentStop", session)
      if (type === "session.deleted" && !parents.has(session)) await report("SessionEnd", session, { reason: "other" })
    },
  }
}
