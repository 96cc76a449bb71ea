package workspace

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/textfile"
)

// Command returns fleet workspace.
func Command(via reach.Reach) *command.Command {
	return &command.Command{
		Name:    "workspace",
		Summary: "manage directories with checkouts and scripts",
		Help: "fleet exec -w runs a command in a workspace. Before that, the machine checks that every checkout exists and has the " +
			"right origin, and runs the prepare script. If one of these fails, the command does not start. fleet never resets " +
			"the files in a checkout.",
		Sub: []*command.Command{
			createCommand(via),
			lsCommand(via),
			showCommand(via),
			cleanCommand(via),
			rmCommand(via),
		},
	}
}

// checkWorkspaceName checks the argument NAME.
func checkWorkspaceName(name string) error {
	if err := wire.CheckWorkspaceName(name); err != nil {
		return fault.Usagef("%s", err)
	}
	return nil
}

// envFileFlag returns --env-file for the commands that run the scripts of a workspace.
func envFileFlag(variables *reach.EnvFlags) command.Flag {
	return variables.FileFlag("; the variables are passed to the scripts and to git, but are not stored")
}

const sshAgentUsage = "let git and the scripts use your ssh-agent during this command"

// readScriptVariables reads each --env-file, and warns about a value that a request cannot carry.
func readScriptVariables(c *command.Call, variables reach.EnvFlags) (map[string]string, error) {
	env, err := variables.Read(c, false)
	if err != nil {
		return nil, err
	}
	if env == nil {
		env = map[string]string{}
	}

	for _, value := range env {
		if textfile.CheckEncoding(value) != nil {
			c.Notef("a value in --env-file %s", notUTF8Warning)
			break
		}
	}

	return env, nil
}

// notUTF8Warning is the shared ending of the warnings about invalid UTF-8 in a script or a variable. Workspace
// requests can carry only UTF-8.
const notUTF8Warning = "is not UTF-8 text, so each invalid byte is sent to the machine as the replacement character U+FFFD; save the file as UTF-8"
