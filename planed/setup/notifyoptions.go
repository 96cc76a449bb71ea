package setup

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/destination"
)

// NotifyOptions says where notifications go. The zero value keeps the present settings.
type NotifyOptions struct {
	Labels        wire.Selector // from destination.ParseLabels; empty for the main destination, which gets everything
	TurnOff       bool
	Webhook       secret.Text // a URL
	WebhookFormat string      // the script's NOTIFY_FORMAT, or "" to let it choose by the URL

	MailTo, MailFrom string // MailFrom can be empty
	SMTPURL          string // a URL
	SMTPUser         string // if empty, the sender logs in
	SMTPPassword     secret.Text
}

func (o NotifyOptions) isEnabled() bool { return !o.Webhook.Empty() || o.MailTo != "" }

func (o NotifyOptions) isScoped() bool { return len(o.Labels) > 0 }

func (o NotifyOptions) destination() destination.Destination {
	return destination.Destination{
		Labels:  o.Labels,
		Webhook: o.Webhook, WebhookFormat: o.WebhookFormat,
		MailTo: o.MailTo, MailFrom: o.sender(), SMTPURL: o.SMTPURL, Netrc: secret.FromString(o.netrcText()),
	}
}

// check returns a usage error. It quotes no URL, because one can contain a secret.
func (o NotifyOptions) check() error {
	hasWebhook := !o.Webhook.Empty()
	hasMail := o.MailTo+o.MailFrom+o.SMTPURL+o.SMTPUser != "" || !o.SMTPPassword.Empty()
	hasDestination := hasWebhook || hasMail
	copiesSMTP := o.isScoped() && o.SMTPURL+o.SMTPUser == "" && o.SMTPPassword.Empty()
	switch {
	case o.isScoped() && !o.isEnabled() && !o.TurnOff:
		return fault.Usagef("--for requires --webhook-file, --mail-to or --no-notify")
	case hasWebhook && hasMail, o.TurnOff && hasDestination:
		return fault.Usagef("use only one of --webhook-file, the mail flags and --no-notify")
	case hasWebhook && !isURL(o.Webhook.Reveal(), "https", "http"):
		return fault.Usagef("--webhook-file must contain one URL, such as https://hooks.example.com/fleet")
	case o.WebhookFormat != "" && !hasWebhook:
		return fault.Usagef("--webhook-format requires --webhook-file")
	case !hasMail:
		return nil
	case o.MailTo == "", o.SMTPURL == "" && !copiesSMTP:
		return fault.Usagef("sending mail requires both --mail-to and --smtp")
	case !copiesSMTP && !isSMTPURLWithoutLogin(o.SMTPURL):
		return fault.Usagef("--smtp must be smtps://HOST[:PORT] or smtp://HOST[:PORT]").WithHint("to log in, add --smtp-user and --smtp-password-file")
	case !isMailAddress(o.MailTo) || !isMailAddress(o.sender()):
		return fault.Usagef("--mail-to and --mail-from each take one address, such as ops@example.com")
	case o.SMTPUser != "" && o.SMTPPassword.Empty():
		return fault.Usagef("--smtp-user requires --smtp-password-file")
	case strings.ContainsFunc(o.SMTPUser+o.SMTPPassword.Reveal(), unicode.IsControl):
		return fault.Usagef("the SMTP user name and password must each be a single line")
	}

	return nil
}

func isSMTPURLWithoutLogin(value string) bool {
	return isURL(value, "smtps", "smtp") && !strings.Contains(value, "@")
}

// needsNoEscaping reports whether a value needs no escaping in an EnvironmentFile.
func needsNoEscaping(value string) bool {
	return !strings.ContainsAny(value, ` '"\`) && !strings.ContainsFunc(value, unicode.IsControl)
}

func isURL(value string, schemes ...string) bool {
	u, err := url.Parse(value)
	if err != nil {
		return false
	}
	return needsNoEscaping(value) && u.Hostname() != "" && slices.Contains(schemes, u.Scheme)
}

func isMailAddress(value string) bool {
	return needsNoEscaping(value) && strings.Count(value, "@") == 1 && !strings.ContainsAny(value, "<>,")
}

func (o NotifyOptions) sender() string { return cmp.Or(o.MailFrom, o.MailTo) }

func (o NotifyOptions) describeRecipient() string { return cmp.Or(o.MailTo, "the webhook") }

func (o NotifyOptions) scriptName() string {
	if o.MailTo != "" {
		return destination.MailScript
	}
	return destination.WebhookScript
}

// scriptEnv returns the environment of the script. "netrc" is the path of the file with the password.
func (o NotifyOptions) scriptEnv(netrc string) []string {
	if o.MailTo == "" {
		variables := []string{"NOTIFY_URL=" + o.Webhook.Reveal()}
		if o.WebhookFormat != "" {
			variables = append(variables, "NOTIFY_FORMAT="+o.WebhookFormat)
		}
		return variables
	}
	if o.SMTPPassword.Empty() {
		netrc = ""
	}
	return []string{"NOTIFY_SMTP=" + o.SMTPURL, "NOTIFY_FROM=" + o.sender(), "NOTIFY_TO=" + o.MailTo, "NOTIFY_NETRC=" + netrc}
}

// netrcText returns the text of that file, or "" without a password.
func (o NotifyOptions) netrcText() string {
	if o.SMTPPassword.Empty() {
		return ""
	}
	return fmt.Sprintf("machine %s login %s password %s\n", hostOf(o.SMTPURL), quoteNetrc(cmp.Or(o.SMTPUser, o.sender())), quoteNetrc(o.SMTPPassword.Reveal()))
}

// quoteNetrc quotes only where it must, because curl before 7.84 takes quotes literally.
func quoteNetrc(word string) string {
	if !strings.ContainsAny(word, ` "`) && !strings.HasPrefix(word, "#") {
		return word
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(word) + `"`
}
