package setup

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/secret"
)

func TestBadNotifyOptionsAreRefusedWithoutTheirSecret(t *testing.T) {
	const to, smtp = "ops@example.com", "smtps://mail.example.com"
	for name, o := range map[string]NotifyOptions{
		"no scheme":        {Webhook: secret.FromString("example.com/lentils")},
		"webhook and mail": {Webhook: secret.FromString("https://example.com/lentils"), To: to, SMTP: smtp},
		"on and off":       {Off: true, To: to, SMTP: smtp},
		"no server":        {To: to},
		"password in URL":  {To: to, SMTP: "smtps://ops:lentils@mail.example.com"},
		"two addresses":    {To: to + "," + to, SMTP: smtp},
		"no password":      {To: to, SMTP: smtp, User: "ops"},
		"two lines":        {To: to, SMTP: smtp, Password: secret.FromString("ops\nlentils")},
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
