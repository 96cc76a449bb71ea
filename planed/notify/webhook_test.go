package notify

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWebhook(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed (Debian: package curl)")
	}

	type message struct{ Text, Content, Event, Query, Plain string }
	got := make(chan message, 10)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/hook", http.StatusFound)
		case "/broken":
			w.WriteHeader(http.StatusInternalServerError)
		default:
			m := message{Query: r.URL.RawQuery}
			body, _ := io.ReadAll(r.Body) // the comparison shows an error
			if r.Header.Get("Content-Type") == "text/plain" {
				m.Plain = string(body)
			}
			json.Unmarshal(body, &m)
			got <- m
		}
	}))
	defer server.Close()

	send := func(path string) error {
		t.Setenv("NOTIFY_URL", server.URL+path)
		return Program("../../contrib/notify/webhook.sh").Send(t.Context(), &wire.Notification{Event: wire.NotifyAbsent, Summary: `"web\1" is absent`})
	}

	for path, want := range map[string]string{"/moved": "redirect (302)", "/broken": "status 500"} {
		if err := send(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", path, err, want)
		}
	}

	const text = `fleet: "web\1" is absent`
	for format, want := range map[string]message{
		"":      {Text: text, Content: text, Event: wire.NotifyAbsent, Query: "a[1-2]={x,y}"},
		"json":  {Text: text, Content: text, Event: wire.NotifyAbsent, Query: "a[1-2]={x,y}"},
		"plain": {Plain: text + "\n", Query: "a[1-2]={x,y}"},
		"text":  {Text: text, Query: "a[1-2]={x,y}"},
	} {
		t.Setenv("NOTIFY_FORMAT", format)
		if err := send("/hook?a[1-2]={x,y}"); err != nil {
			t.Fatal(err)
		}
		if m := <-got; m != want {
			t.Errorf("format %q: got %+v", format, m)
		}
	}
}
