package factory

import (
	"fmt"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/workstation/cmdflags"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
)

// The variables of a job.
const (
	InviteVariable = "FLEET_INVITE_FILE"
	KeyVariable    = "FLEET_SIGN_KEY"
)

// Identity says who is acting. The zero value is the person who has logged in on this computer.
type Identity struct {
	// Job is the invitation in InviteVariable, or nil.
	Job *invitation.Invitation
	// TokenFile has the automation token that replaces a login, or is empty.
	TokenFile string

	flagKey     string // the value of --sign-key
	variableKey string // the value of KeyVariable
}

// HasToken reports whether an automation token replaces the login.
func (who Identity) HasToken() bool { return who.TokenFile != "" }

func identityOf(c *command.Call, globals cmdflags.Globals) (who Identity, err error) {
	who.TokenFile = globals.TokenFile
	who.variableKey = c.Getenv(KeyVariable)
	c.Bind(command.Flags{keyring.Flag(&who.flagKey)})
	file := c.Getenv(InviteVariable)
	if file == "" {
		return who, nil
	}
	if !globals.TokenGiven { // a token in config.toml belongs to the account's owner
		who.TokenFile = ""
	}
	who.Job, err = readJobInvitation(file)
	return who, err
}

func readJobInvitation(file string) (*invitation.Invitation, error) {
	if command.IsContent(file) {
		return nil, command.ContentError(InviteVariable)
	}
	text, err := operator.ReadSecret(file)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", InviteVariable, err)
	}
	invited, err := invitation.Parse(text)
	switch {
	case err != nil:
		return nil, fault.Usagef("cannot read %s: %s: %w", InviteVariable, file, err)
	case !invited.Lasting:
		return nil, fault.Usagef("%s must name the invitation of a limited key, and %s is not one", InviteVariable, file).
			WithSteps(remedy.Fix("a person unsets the variable, and runs", "login", "--invite-file", file))
	}
	return &invited, nil
}
