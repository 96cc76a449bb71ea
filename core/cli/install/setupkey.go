package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/printable"
)

// teamKey is the SSH key that becomes the team's only key. It is chosen before the server changes.
type teamKey struct {
	keyring.KeyOption    // zero if the login will create a key
	source               *keyring.Source
	pickedAtPrompt       bool   // the user chose it from a list
	differsFromHostLogin bool   // the host accepted another key
	overridesSavedChoice bool   // --key replaces the key that an earlier run picked
	identityAgentAdvice  string // see identityAgentAdvice
}

func describeKey(key keyring.KeyOption) string {
	if key.Fingerprint == "" {
		return "a new key in ~/.ssh/id_ed25519"
	}
	return key.String()
}

// chooseTeamKey sets s.chosenTeamKey. Without a prompt, that is the key that fleet login would use.
func (s *setup) chooseTeamKey(ctx context.Context, account *ssh.Conn, isRerun bool) error {
	earlier, err := s.savedProgress.ReadSSHKeyChoice(s.stateDir)
	if err != nil {
		return err
	}

	known, _ := s.call.Factory.Dirs.OpenPlane(s.savedProgress.PlaneURL) // the login reports a damaged plane
	if known != nil && known.Login().KeyFingerprint() != "" {           // that key has used the invitation
		earlier = ""
	}

	chooser := keyring.NewChooser(s.call.Call, account.Config, account.LoginKey)
	defer chooser.Close()

	named := cmp.Or(s.teamKeyFile, earlier)
	s.chosenTeamKey.source = keyring.NewSource("--key", named)
	s.chosenTeamKey.KeyOption, err = chooser.Resolve(s.chosenTeamKey.source, known)
	if errors.Is(err, keyring.ErrNoKey) { // the login creates one
		err = nil
	}

	wasChosenBefore := isRerun && err == nil
	isChosen := named != "" || wasChosenBefore
	if !isChosen && s.canPrompt() && !s.install.yes {
		err = s.promptForTeamKey(ctx, chooser, err)
	}
	if err != nil {
		return s.explainKeyError(err, chooser, account.Config)
	}

	s.chosenTeamKey.overridesSavedChoice = s.teamKeyFile != "" && earlier != ""
	s.chosenTeamKey.identityAgentAdvice = identityAgentAdvice(account.Config)
	s.chosenTeamKey.differsFromHostLogin = chooser.HostAcceptedFingerprint() != "" && chooser.HostAcceptedFingerprint() != s.chosenTeamKey.Fingerprint
	return nil
}

// promptForTeamKey asks for the key, unless there is only one and the host did not accept another. usualErr says why fleet login
// would find no key.
func (s *setup) promptForTeamKey(ctx context.Context, chooser *keyring.FirstKeyChooser, usualErr error) error {
	options, err := chooser.UsableKeys()
	if err != nil {
		return err
	}
	if usualErr == nil && s.chosenTeamKey.Fingerprint == "" {
		options = append(options, keyring.KeyOption{})
	}
	if len(options) == 0 {
		return usualErr
	}

	accepted := chooser.HostAcceptedFingerprint()
	lacksAccepted := accepted != "" && accepted != options[0].Fingerprint
	if len(options) == 1 && usualErr == nil && !lacksAccepted {
		return nil
	}

	s.notef("Your team starts with one SSH key. It must be personal and permanent: if you lose it, you lose access.")
	s.printKeyOptions(options, accepted)
	if lacksAccepted {
		s.notef("The host accepted %s. To use that key, set its IdentityAgent under Host fleet.invalid in ~/.ssh/config.", accepted)
		s.notef("Then press Enter to cancel, and run setup again.")
	}

	answer, err := s.call.Ask(ctx, "Which key (number)? ")
	if err != nil {
		return err
	}
	number, _ := strconv.Atoi(answer)
	if number < 1 || number > len(options) {
		return fault.New(fault.Refused, "not_confirmed", "no key was chosen")
	}

	picked := options[number-1]
	s.chosenTeamKey = teamKey{KeyOption: picked, source: keyring.NewSource("--key", picked.FlagValue()), pickedAtPrompt: true}
	return nil
}

func (s *setup) printKeyOptions(options []keyring.KeyOption, accepted string) {
	for i, key := range options {
		line := describeKey(key)
		if accepted != "" && key.Fingerprint == accepted {
			line += ", which the host accepted"
		}
		if !key.CertExpiry.IsZero() {
			line += ", with an expiring certificate"
		}
		s.notef("  %d. %s", i+1, line)
	}
}

// explainKeyError adds the command with --key.
func (s *setup) explainKeyError(err error, chooser *keyring.FirstKeyChooser, host *sshconfig.Config) error {
	f := fault.Of(fmt.Errorf("%w; nothing was changed", err))
	if s.teamKeyFile != "" || f.ExitStatus == fault.Interrupted {
		return f
	}

	advice := "specify a personal, permanent key with --key FILE"
	if options, _ := chooser.UsableKeys(); len(options) > 0 && options[0].Fingerprint == chooser.HostAcceptedFingerprint() {
		advice = "if the key that the host accepted is personal and permanent, run: " +
			s.call.RerunCommand(command.WithFlagValue("key", options[0].FlagValue()))
	} else if chooser.HostAcceptedFingerprint() != "" {
		advice += "\n" + identityAgentAdvice(host)
	}
	return f.WithHint("%s", strings.TrimSpace(f.Hint+"\n"+advice))
}

// identityAgentAdvice says how to make --key find a key in the host's IdentityAgent, or returns "" if the host has none.
// It does not check whether that is necessary, because doing so could make a password manager prompt in a script.
func identityAgentAdvice(host *sshconfig.Config) string {
	if !host.IdentityAgentSet || host.IdentityAgent == "" {
		return ""
	}
	return "if IdentityAgent is set only for this host, also set it under Host fleet.invalid in ~/.ssh/config, so that --key finds its keys"
}

func (s *setup) printTeamKey() {
	s.notef("Your team's only key will be %s.", describeKey(s.chosenTeamKey.KeyOption))
	if s.chosenTeamKey.differsFromHostLogin && !s.chosenTeamKey.pickedAtPrompt && s.teamKeyFile == "" {
		s.notef("The host accepted a different key. To choose the team's key, pass --key.")
		if s.chosenTeamKey.identityAgentAdvice != "" {
			s.notef("Note: %s.", s.chosenTeamKey.identityAgentAdvice)
		}
	}
}

// warnOfTemporaryKey warns before a key that may be gone tomorrow becomes the only key that machines accept.
func (s *setup) warnOfTemporaryKey() {
	if s.chosenTeamKey.CertExpiry.IsZero() {
		return
	}

	s.call.Notef("fleet: warning: the chosen key has a certificate that expires at %s", printable.LocalTime(s.chosenTeamKey.CertExpiry))
	s.call.Notef("If your next certificate comes with a new key, you lose access. Choose a permanent key with --key FILE, or after setup with: fleet team replace-key FILE")
}
