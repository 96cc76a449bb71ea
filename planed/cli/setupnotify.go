package cli

import (
	"cmp"
	"errors"
	"os"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/planed/destination"
)

func (opts *setupOptions) notifyFlags() command.Flags {
	return command.Flags{
		command.Strings(&opts.selectors, "for", "configure a separate destination that gets only the alerts of machines with `LABELS`, such as customer=b"),
		command.Strings(&opts.webhookFiles, "webhook-file", "post to the webhook whose URL is in `FILE`"),
		command.Choice(&opts.Notify.WebhookFormat, "webhook-format", "",
			"post `FORMAT`: plain for ntfy, text for a chat that rejects other fields, or json (default: chosen by the URL)", "json", "text", "plain"),
		command.Strings(&opts.mailAddresses, "mail-to", "send mail to `ADDRESS`"),
		command.String(&opts.Notify.MailFrom, "mail-from", "", "the sender's `ADDRESS` (default: same as --mail-to)"),
		command.String(&opts.Notify.SMTPURL, "smtp", "", "`URL` of the mail server: smtps://HOST[:PORT] or smtp://HOST[:PORT]"),
		command.String(&opts.Notify.SMTPUser, "smtp-user", "", "log in to the mail server as `NAME` (default: the sender)"),
		command.String(&opts.smtpPasswordFile, "smtp-password-file", "", "log in with the password in `FILE`; the server must offer TLS"),
		command.Bool(&opts.Notify.TurnOff, "no-notify", "remove the main destination, or the one in --for"),
	}
}

func (opts *setupOptions) readNotifyFlags(c *command.Call) (err error) {
	if given := c.FirstGivenFlag(opts.notifyFlags()); given != "" && opts.restore.BackupFile != "" {
		return fault.Usagef("--restore cannot be used with --%s", strings.TrimLeft(given, "-")).
			WithHint("the backup includes the notification settings; to change them, run planed setup after the restore")
	}
	if err := opts.checkOneDestination(); err != nil {
		return err
	}

	if len(opts.selectors) > 0 { // an empty value must not select the main destination, which gets everything
		if opts.Notify.Labels, err = destination.ParseLabels(opts.selectors[0]); err != nil {
			return fault.Usagef("--for: %s", err).WithHint("use a label, such as --for customer=b")
		}
	}

	opts.Notify.MailTo = cmp.Or(opts.mailAddresses...)
	if opts.Notify.Webhook, err = readSecretFileFlag("--webhook-file", cmp.Or(opts.webhookFiles...)); err != nil {
		return err
	}
	opts.Notify.SMTPPassword, err = readSecretFileFlag("--smtp-password-file", opts.smtpPasswordFile)
	return err
}

func (opts *setupOptions) checkOneDestination() error {
	const hint = "run planed setup once for each destination, and add --for LABELS to all but the main one"
	switch {
	case len(opts.webhookFiles) > 1:
		return fault.Usagef("--webhook-file can be given only once").WithHint(hint)
	case len(opts.mailAddresses) > 1:
		return fault.Usagef("--mail-to can be given only once").WithHint(hint)
	case len(opts.selectors) > 1:
		return fault.Usagef("--for can be given only once").WithHint("to require several labels, separate them with commas")
	}
	return nil
}

// readSecretFileFlag keeps the path out of its errors, because a person may have typed the secret in its place.
func readSecretFileFlag(flag, path string) (none secret.Text, _ error) {
	if path == "" {
		return none, nil
	}

	text, err := textfile.ReadDecoded(path, 8<<10)
	if failed, ok := errors.AsType[*os.PathError](err); ok {
		err = failed.Err
	}
	if err != nil {
		return none, fault.Usagef("cannot read the file given in %s: %s", flag, err).WithHint("write the secret to a file, and pass that file's path")
	}

	value := strings.TrimSpace(string(text))
	if value == "" {
		return none, fault.Usagef("the file given in %s is empty", flag)
	}

	return secret.FromString(value), nil
}
