package people

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

func personKeyCommand() *command.Command {
	return &command.Command{
		Name:    "key",
		Summary: "manage your SSH keys or, as an owner, those of any user",
		Sub:     []*command.Command{personKeyAddCommand(), personKeyLsCommand(), personKeyRmCommand()},
	}
}

func checkFingerprint(fp, person string) error {
	if !wire.IsFingerprint(fp) {
		return fault.Usagef("%q is not a fingerprint of the form SHA256:…", phrase.Sanitize(fp)).WithHint("fleet person key ls %s lists them", person)
	}
	return nil
}
