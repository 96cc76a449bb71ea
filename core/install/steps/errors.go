package steps

import (
	"encoding/json"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
)

// HasCode reports whether err is an error with the given code.
func HasCode(err error, code string) bool { return err != nil && fault.Of(err).Code == code }

// IsMachineUnknown reports whether err means that the plane has no such machine, or has deleted it.
func IsMachineUnknown(err error) bool {
	f := fault.Of(err)
	return f != nil && (f.Code == wire.CodeDeleted || f.ExitStatus == fault.NotFound)
}

// AddHint adds a line to the hint of an error.
func AddHint(err error, advice string) error {
	f := fault.Of(err)
	return f.WithHint("%s", strings.TrimSpace(f.Hint+"\n"+advice))
}

// AgentdError converts a failed agentd run to an error. It keeps the message and exit code, and drops the
// hint.
func AgentdError(res *hostshell.Result) error {
	text, _, _ := strings.Cut(strings.TrimSpace(res.StderrTail), "\nhint: ")
	text = text[strings.LastIndexByte(text, '\n')+1:]
	if text == "" {
		return res.Err()
	}
	var doc wire.Error
	if json.Unmarshal([]byte(text), &doc) == nil && doc.Error.Message != "" { // with --json, agentd prints its error as JSON
		text = doc.Error.Message
	}
	return fault.New(res.ExitCode, fault.CodeFailure, "%s", strings.TrimPrefix(text, "agentd: "))
}
