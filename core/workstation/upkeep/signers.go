package upkeep

import (
	"context"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

// ChangeNumber returns the flag that tells agentd where a change of the signers stands among all changes (R37).
func ChangeNumber() string { return "--number=" + strconv.FormatInt(time.Now().UnixMilli(), 10) }

func AgentTooOld(link operator.Link, what string) error {
	return fault.New(fault.Refused, "agent_too_old", "the agent of %s is too old %s", link.Name, what).WithHint("fleet update %s", link.Machine)
}

// ReportedSigners returns what the machines last told the plane about their signers, by ID.
func ReportedSigners(ctx context.Context, c *command.Call, ids []string) (map[string]wire.MachineSigners, error) {
	_, client, err := operator.Connect(c)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	reports, err := client.Signers(ctx, ids)
	if code := fault.CodeOf(err); code == wire.CodeBadRequest || code == wire.CodeNotFound {
		return nil, fault.New(fault.Refused, "plane_too_old", "the plane is too old to tell the signers of a machine").
			WithHint("update planed, or link the machine with fleet host link")
	}
	return reports, err
}

// RemoveSignersOrder is the script of an order that removes keys. Only one message means that the machine lacks a key,
// because other errors can have the same exit code.
const RemoveSignersOrder = `data=${FLEET_AGENTD%/current/agentd}
said=$(exec 2>&1; ` + install.RemoveSignersScript + `) && exit
code=$?
case $code:$said in 5:*"not a signer of this machine: "*) exit 0; esac
printf '%s\n' "$said" >&2; exit $code`

// MissingSigners returns the number of keys that `agentd signers rm` reports in err as not found. agentd has still
// removed the other keys in that case. Any other error says nothing about the keys, so the result is 0.
func MissingSigners(err error) int {
	if f := fault.Of(err); err != nil && f.Exit == fault.NotFound && strings.HasPrefix(f.Msg, "not a signer of this machine: ") {
		return strings.Count(f.Msg, "SHA256:")
	}
	return 0
}
