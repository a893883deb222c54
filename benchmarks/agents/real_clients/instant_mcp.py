"""An MCP server whose hook tool answers at once. It adds a byte for each call to the file in its argument."""

import json
import os
import sys

if __name__ == "__main__":
    tally = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND)
    for message in map(json.loads, sys.stdin):
        result: dict[str, object] = {}
        if message["method"] == "initialize":
            about = {"name": "instant", "version": "1"}
            version = message["params"]["protocolVersion"]
            result = {"protocolVersion": version, "capabilities": {"tools": {}}, "serverInfo": about}
        elif message["method"] == "tools/call":
            os.write(tally, b"\n")
            result = {"content": [{"type": "text", "text": "{}"}]}
        elif message["method"] == "tools/list":
            result = {"tools": []}
        reply = {"result": result} if result else {"error": {"code": -32601, "message": "no such method"}}
        if "id" in message:
            print(json.dumps({"jsonrpc": "2.0", "id": message["id"], **reply}), flush=True)
