package factory

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"os"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/core/workstation/localstate"
)

// The environment variables that configure a job. Each holds either a path, or the file's content, plain or in base64.
const (
	InviteVariable = "FLEET_INVITE_FILE"
	KeyVariable    = "FLEET_SIGN_KEY"
)

// HideJobSecrets removes a job's key and invitation from this process's environment, so that child processes do not
// inherit them. The returned getenv function still provides them.
//
// The variables are set to command.SecretPlaceholder rather than unset. A child that runs fleet then fails, instead of acting as
// the account's owner.
func HideJobSecrets(getenv func(string) string) func(string) string {
	hidden := map[string]string{}
	for _, variable := range []string{InviteVariable, KeyVariable} {
		if command.IsSecretInsteadOfPath(os.Getenv(variable)) {
			hidden[variable] = getenv(variable)
			os.Setenv(variable, command.SecretPlaceholder)
		}
	}
	return func(name string) string { return cmp.Or(hidden[name], getenv(name)) }
}

// decodeSecretVariable returns the file that a variable contains.
func decodeSecretVariable(variable, value string) ([]byte, error) {
	if value == command.SecretPlaceholder {
		return nil, fault.Usagef("%s contained a secret, and fleet never passes secrets to subcommands or other programs in the environment", variable).
			WithHint(`pass the path of a file instead: f=$(mktemp); printf '%%s\n' "$%[1]s" >"$f"; export %[1]s="$f"`, variable)
	}
	text, err := base64.StdEncoding.DecodeString(strings.TrimSpace(value))
	if err != nil {
		text = []byte(value)
	}
	return bytes.TrimSuffix(textfile.Decode(text), []byte("\r")), nil // $(cat FILE) removes only the LF of the last CR LF
}

// keyFromEnv returns nil if KeyVariable is not set.
func keyFromEnv(c *command.Call) *keyring.Source {
	switch value := c.Getenv(KeyVariable); {
	case value == "":
		return nil
	case command.IsSecretInsteadOfPath(value):
		return keyring.NewContentSource(KeyVariable, func() ([]byte, error) { return decodeSecretVariable(KeyVariable, value) })
	default:
		return keyring.NewSource(KeyVariable, c.ResolvePath(value))
	}
}

// describeInviteVariable returns a name for the value of InviteVariable that is safe to print.
func describeInviteVariable(value string) string {
	if command.IsSecretInsteadOfPath(value) {
		return "the content of " + InviteVariable
	}
	return InviteVariable + " (" + value + ")"
}

func readJobInvitation(value string) (_ *invitation.Invitation, err error) {
	var text []byte
	const asPerson = "to log in as a user, unset the variable and run"
	logIn := remedy.Fix(asPerson, "login", "--invite-file", "FILE").WithPlaceholder()
	if command.IsSecretInsteadOfPath(value) {
		text, err = decodeSecretVariable(InviteVariable, value)
	} else {
		text, err = localstate.ReadInvitation(value)
		logIn = remedy.Fix(asPerson, "login", "--invite-file", value)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", InviteVariable, err)
	}

	invited, err := invitation.Parse(text)
	switch {
	case err != nil:
		return nil, fault.Usagef("cannot read %s: %w", describeInviteVariable(value), err)
	case invited.PlaneSecret.Empty():
		return nil, fault.Usagef("%s is empty; a pipe can be read by only one command", describeInviteVariable(value))
	case !invited.Reusable:
		return nil, fault.Usagef("%s is not an invitation for a limited key", describeInviteVariable(value)).WithSteps(logIn)
	}

	return &invited, nil
}
