package setup

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestBadNotifyOptionsAreRefusedWithoutTheirSecret(t *testing.T) {
	const to, smtp = "ops@example.com", "smtps://mail.example.com"
	b := wire.Selector{{Key: "customer", Value: "b"}}
	for name, o := range map[string]NotifyOptions{
		"no scheme":        {Webhook: secret.FromString("example.com/lentils")},
		"webhook and mail": {Webhook: secret.FromString("https://example.com/lentils"), MailTo: to, SMTPURL: smtp},
		"on and off":       {TurnOff: true, MailTo: to, SMTPURL: smtp},
		"no server":        {MailTo: to},
		"password in URL":  {MailTo: to, SMTPURL: "smtps://ops:lentils@mail.example.com"},
		"two addresses":    {MailTo: to + "," + to, SMTPURL: smtp},
		"no password":      {MailTo: to, SMTPURL: smtp, SMTPUser: "ops"},
		"only labels":      {Labels: b},
		"half a login":     {Labels: b, MailTo: to, SMTPPassword: secret.FromString("lentils")},
		"two lines":        {MailTo: to, SMTPURL: smtp, SMTPPassword: secret.FromString("ops\nlentils")},
	} {
		if err := o.check(); err == nil || strings.Contains(err.Error(), "lentils") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func FuzzWebhookStaysOneSetting(f *testing.F) {
	f.Add("https://example.com/a?b=$c")
	f.Add("https://example.com/#'\nA=b")
	f.Fuzz(func(t *testing.T, webhook string) {
		if (NotifyOptions{Webhook: secret.FromString(webhook)}).check() == nil && strings.ContainsAny(webhook, "'\r\n") {
			t.Errorf("%q is accepted", webhook)
		}
	})
}
