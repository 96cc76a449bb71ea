// Package destination describes the webhooks and mail addresses that get the alerts of some machines, and the file that lists
// them. planed setup writes the file, and planed serve reads it when it starts.
//
// # Invariants
//
//   - Every destination has a selector that is not empty, so none gets everything by accident. No two have the same one.
//   - A destination is complete. Its command inherits no NOTIFY_ variable, so it cannot use another recipient's server or password.
//   - Secrets leave the package only in Encode and in the environment of that command.
//
// The package must not know which events exist.
package destination

import (
	"cmp"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// Names of the scripts that deliver a notification.
const (
	MailScript    = "mail.sh"
	WebhookScript = "webhook.sh"
)

//go:embed scripts/*.sh
var scripts embed.FS

// Script returns the text of MailScript or WebhookScript.
func Script(name string) string {
	text, _ := scripts.ReadFile("scripts/" + name) // both are embedded
	return string(text)
}

// Destination is either a webhook or a mail address.
type Destination struct {
	Labels wire.Selector // see ParseLabels

	Webhook       secret.Text // a URL
	WebhookFormat string      // empty if the URL decides

	MailTo, MailFrom string
	SMTPURL          string
	Netrc            secret.Text // the login, in the format of curl's --netrc-file; can be empty
}

// ParseLabels parses a selector that is not empty. It sorts the conditions, so that their order does not matter.
func ParseLabels(text string) (wire.Selector, error) {
	labels, err := wire.ParseSelector(text)
	if err != nil {
		return nil, err
	}
	if len(labels) == 0 {
		return nil, errors.New("the selector is empty")
	}

	slices.SortFunc(labels, func(a, b wire.SelectorTerm) int { return cmp.Compare(formatTerm(a), formatTerm(b)) })
	return slices.Compact(labels), nil
}

func formatTerm(t wire.SelectorTerm) string {
	if t.Negated {
		return t.Key + "!=" + t.Value
	}
	return t.Key + "=" + t.Value
}

// Selector returns the labels as text, which is also the destination's name.
func (d Destination) Selector() string {
	var terms []string
	for _, t := range d.Labels {
		terms = append(terms, formatTerm(t))
	}
	return strings.Join(terms, ",")
}

// Recipient describes the recipient without secrets. Even a webhook's host name can be one.
func (d Destination) Recipient() string { return cmp.Or(d.MailTo, "webhook") }

// StateID names the record of what the destination was told. It changes with the recipient, because a new one was told nothing.
func (d Destination) StateID() string {
	sum := sha256.Sum256([]byte(d.Selector() + "\n" + d.MailTo + "\n" + d.Webhook.Reveal()))
	return hex.EncodeToString(sum[:16])
}

// Summarize returns a text that is equal for equal lists, and reveals no recipient.
func Summarize(all []Destination) string {
	var ids []string
	for _, d := range all {
		ids = append(ids, d.StateID())
	}
	slices.Sort(ids)
	return fmt.Sprintf("a list of %d with the digest %.4x", len(ids), sha256.Sum256([]byte(strings.Join(ids, " "))))
}

// HideRecipient removes the webhook's host from an error of Command, because the host can contain a token.
func (d Destination) HideRecipient(err error) error {
	webhook, parseErr := url.Parse(d.Webhook.Reveal())
	if err == nil || parseErr != nil || webhook.Hostname() == "" {
		return err
	}
	return errors.New(strings.ReplaceAll(err.Error(), webhook.Hostname(), "the webhook's host"))
}

// netrcPreamble lets curl read the login from a descriptor, so that it is in no argument and no further file.
const netrcPreamble = "exec 4<<END\n$NOTIFY_NETRC_TEXT\nEND\n"

// Command returns the arguments and the environment of the command that delivers one notification. The inherited variables can
// name a proxy.
func (d Destination) Command(inherited []string) (argv, env []string) {
	env = slices.DeleteFunc(slices.Clone(inherited), func(variable string) bool { return strings.HasPrefix(variable, "NOTIFY_") })
	if d.MailTo == "" {
		env = append(env, "NOTIFY_URL="+d.Webhook.Reveal(), "NOTIFY_FORMAT="+d.WebhookFormat)
		return []string{"/bin/sh", "-c", Script(WebhookScript), WebhookScript}, env
	}

	script := Script(MailScript)
	env = append(env, "NOTIFY_SMTP="+d.SMTPURL, "NOTIFY_FROM="+d.MailFrom, "NOTIFY_TO="+d.MailTo)
	if !d.Netrc.Empty() {
		script = netrcPreamble + script
		env = append(env, "NOTIFY_NETRC=/dev/fd/4", "NOTIFY_NETRC_TEXT="+d.Netrc.Reveal())
	}
	return []string{"/bin/sh", "-c", script, MailScript}, env
}
