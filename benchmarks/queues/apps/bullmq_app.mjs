// BullMQ. The task and the orders of the producer are those of task.py.
import { openSync, writeSync } from 'node:fs'
import { createRequire } from 'node:module'
import { createInterface } from 'node:readline'

const { Queue, Worker } = createRequire(process.env.NODE_PACKAGES + '/')('bullmq')
const { hostname, port } = new URL(process.env.STORE_URL)
const connection = { host: hostname, port: Number(port), maxRetriesPerRequest: null }
const log = openSync(process.env.TASK_LOG, 'a')
const now = () => process.hrtime.bigint()
const write = (event, number) => writeSync(log, `${event} ${number} ${now()} ${process.pid}\n`)

async function work({ data: { number, seconds } }) {
  write('start', number)
  if (seconds) await new Promise((resolve) => setTimeout(resolve, seconds * 1000))
  write('end', number)
  return number
}

async function produce() {
  const queue = new Queue('work', { connection })
  await queue.waitUntilReady()
  console.log('ready')
  for await (const line of createInterface({ input: process.stdin })) {
    const [first, count, producers, seconds, within] = line.split(' ').map(Number)
    const started = now()
    const deadline = performance.now() + within * 1000
    let next = first
    await Promise.all(Array.from({ length: producers }, async () => {
      while (next < first + count && performance.now() < deadline) await queue.add('work', { number: next++, seconds })
    }))
    console.log(`${started} ${now()} ${next - first}`)
  }
}

if (process.argv[2] === 'worker') new Worker('work', work, { connection, concurrency: Number(process.env.WORKERS) })
else produce()
