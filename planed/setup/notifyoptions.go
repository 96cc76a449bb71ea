package setup

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/secret"
)

// NotifyOptions says where notifications go. The zero value keeps the present settings.
type NotifyOptions struct {
	Off     bool
	Webhook secret.Text // a URL
	Format  string      // the script's NOTIFY_FORMAT, or "" to let it choose by the URL

	To, From string // From can be empty
	SMTP     string // a URL
	User     string // if empty, the sender logs in
	Password secret.Text
}

func (o NotifyOptions) isEnabled() bool { return !o.Webhook.Empty() || o.To != "" }

// check returns a usage error. It quotes no URL, because one can contain a secret.
func (o NotifyOptions) check() error {
	hasWebhook := !o.Webhook.Empty()
	hasMail := o.To+o.From+o.SMTP+o.User != "" || !o.Password.Empty()
	switch {
	case hasWebhook && hasMail, o.Off && (hasWebhook || hasMail):
		return fault.Usagef("use only one of --webhook-file, the mail flags and --no-notify")
	case hasWebhook && !isURL(o.Webhook.Reveal(), "https", "http"):
		return fault.Usagef("--webhook-file must contain one URL, such as https://hooks.example.com/fleet")
	case o.Format != "" && !hasWebhook:
		return fault.Usagef("--webhook-format requires --webhook-file")
	case !hasMail:
		return nil
	case o.To == "" || o.SMTP == "":
		return fault.Usagef("sending mail requires both --mail-to and --smtp")
	case !isURL(o.SMTP, "smtps", "smtp") || strings.Contains(o.SMTP, "@"):
		return fault.Usagef("--smtp must be smtps://HOST[:PORT] or smtp://HOST[:PORT]").WithHint("to log in, add --smtp-user and --smtp-password-file")
	case !isMailAddress(o.To) || !isMailAddress(o.sender()):
		return fault.Usagef("--mail-to and --mail-from each take one address, such as ops@example.com")
	case o.User != "" && o.Password.Empty():
		return fault.Usagef("--smtp-user requires --smtp-password-file")
	case strings.ContainsFunc(o.User+o.Password.Reveal(), unicode.IsControl):
		return fault.Usagef("the SMTP user name and password must each be a single line")
	}

	return nil
}

// needsNoEscaping reports whether a value needs no escaping in an EnvironmentFile.
func needsNoEscaping(value string) bool {
	return !strings.ContainsAny(value, ` '"\`) && !strings.ContainsFunc(value, unicode.IsControl)
}

func isURL(value string, schemes ...string) bool {
	u, err := url.Parse(value)
	return err == nil && needsNoEscaping(value) && u.Hostname() != "" && slices.Contains(schemes, u.Scheme)
}

func isMailAddress(value string) bool {
	return needsNoEscaping(value) && strings.Count(value, "@") == 1 && !strings.ContainsAny(value, "<>,")
}

func (o NotifyOptions) sender() string { return cmp.Or(o.From, o.To) }

func (o NotifyOptions) recipient() string { return cmp.Or(o.To, "the webhook") }

func (o NotifyOptions) script() string {
	if o.To != "" {
		return "mail.sh"
	}
	return "webhook.sh"
}

// variables returns the environment of the script. "netrc" is the path of the file with the password.
func (o NotifyOptions) variables(netrc string) []string {
	if o.To == "" {
		variables := []string{"NOTIFY_URL=" + o.Webhook.Reveal()}
		if o.Format != "" {
			variables = append(variables, "NOTIFY_FORMAT="+o.Format)
		}
		return variables
	}
	if o.Password.Empty() {
		netrc = ""
	}
	return []string{"NOTIFY_SMTP=" + o.SMTP, "NOTIFY_FROM=" + o.sender(), "NOTIFY_TO=" + o.To, "NOTIFY_NETRC=" + netrc}
}

// netrc returns the text of that file, or "" without a password.
func (o NotifyOptions) netrc() string {
	if o.Password.Empty() {
		return ""
	}
	return fmt.Sprintf("machine %s login %s password %s\n", hostOf(o.SMTP), quoteNetrc(cmp.Or(o.User, o.sender())), quoteNetrc(o.Password.Reveal()))
}

// quoteNetrc quotes only where it must, because curl before 7.84 takes quotes literally.
func quoteNetrc(word string) string {
	if !strings.ContainsAny(word, ` "`) && !strings.HasPrefix(word, "#") {
		return word
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(word) + `"`
}
