package rotate

import "fleet.example/fleet/core/command"

func drillCommand() *command.Command {
	return &command.Command{Name: "drill", Summary: "rehearse a rotation", Sub: []*command.Command{drillRotateCommand()}}
}
