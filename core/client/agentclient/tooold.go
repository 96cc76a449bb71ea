package agentclient

import (
	"errors"
	"strings"

	"fleet.example/fleet/core/fault"
)

// CodeAgentTooOld is the error code for a request that the machine's agent does not know.
const CodeAgentTooOld = "agent_too_old"

// The ends of the messages with which released agents refuse what they do not know.
const (
	unknownPath     = "no such path"
	unknownTreeOp   = "send, receive or lane"
	unknownConflict = "replace, merge-json or fail"
)

// orTooOld replaces an agent's refusal that ends with `unknown` by an error that names the feature. It returns
// other errors unchanged.
func orTooOld(err error, unknown, feature string) error {
	refused := new(Error)
	if !errors.As(err, &refused) || !strings.HasSuffix(refused.Detail.Message, unknown) {
		return err
	}
	return fault.New(fault.Refused, CodeAgentTooOld, "the agent is too old for %s", feature).WithHint("update the agent with fleet update")
}
