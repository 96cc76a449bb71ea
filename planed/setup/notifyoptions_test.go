package setup

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/secret"
)

func TestBadNotifyOptionsAreRefusedWithoutTheirSecret(t *testing.T) {
	const to, smtp = "ops@example.com", "smtps://mail.example.com"
	for name, o := range map[string]NotifyOptions{
		"no scheme":        {Webhook: secret.Of("example.com/lentils")},
		"webhook and mail": {Webhook: secret.Of("https://example.com/lentils"), To: to, SMTP: smtp},
		"on and off":       {Off: true, To: to, SMTP: smtp},
		"no server":        {To: to},
		"password in URL":  {To: to, SMTP: "smtps://ops:lentils@mail.example.com"},
		"two addresses":    {To: to + "," + to, SMTP: smtp},
		"no password":      {To: to, SMTP: smtp, User: "ops"},
		"two lines":        {To: to, SMTP: smtp, Password: secret.Of("ops\nlentils")},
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
		if (NotifyOptions{Webhook: secret.Of(webhook)}).check() == nil && strings.ContainsAny(webhook, "'\r\n") {
			t.Errorf("%q is accepted", webhook)
		}
	})
}
