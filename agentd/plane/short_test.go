package plane

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// formPlane accepts every full check-in, and records the form of each request as F or s.
type formPlane struct {
	offers bool
	status int    // of the answer to a short check-in; 0 loses the connection
	header string // of that answer
	body   string
	forms  string
}

func (p *formPlane) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.Header.Get(wire.HeaderCheckIn) != "" {
		p.forms += "F"
		io.WriteString(w, map[bool]string{false: `{"machine":"m_abcd"}`, true: `{"machine":"m_abcd","short":true}`}[p.offers])
		return w.Result(), nil
	}

	p.forms += "s"
	if p.status == 0 {
		return nil, errors.New("the connection is lost")
	}

	w.Header().Set(wire.HeaderCheckIn, p.header)
	w.WriteHeader(p.status)
	io.WriteString(w, p.body)
	return w.Result(), nil
}

func TestShortCheckInFallsBackToFullOne(t *testing.T) { // R45
	const noNews = "abcd 1 mark 0 30 10"
	for name, c := range map[string]struct {
		plane  formPlane
		bodies string // one letter for each check-in
		want   string // the requests of each check-in, and ! if it failed
	}{
		"plane without the short form": {formPlane{}, "aaa", "F F F"},
		"changed body":                 {formPlane{offers: true, status: 204, header: noNews}, "aaabba", "F s s F s F"},
		"news":                         {formPlane{offers: true, status: 200, body: `{"machine":"m_abcd","short":true}`}, "aaa", "F s s"},
		"plane asks for the body":      {formPlane{offers: true, status: 205}, "aaa", "F sF sF"},
		"released replica": {formPlane{offers: true, status: 400, body: `{"error":{"code":"bad_request"}}`},
			"aaaaaaaaaaaaa", "F sF F F F F F F F F F F sF"},
		"proxy refuses":          {formPlane{offers: true, status: 403}, "aaa", "F sF F"},
		"proxy drops the header": {formPlane{offers: true, status: 204}, "aaa", "F sF F"},
		"proxy hangs up":         {formPlane{offers: true}, "aaaa", "F s! F F"},
		"busy plane":             {formPlane{offers: true, status: 503}, "aaa", "F s! F"},
		"refused credential":     {formPlane{offers: true, status: 401, body: `{"error":{"code":"unauthorized"}}`}, "aaa", "F s! F"},
	} {
		t.Run(name, func(t *testing.T) {
			client := NewWithTransport(&c.plane, credential.PlaneConfig{URL: "https://plane.example"}, nil)
			for _, body := range []byte(c.bodies) {
				if _, err := client.CheckIn(t.Context(), credential.Credential{MachineID: "m_abcd"}, mark, []byte{body}); err != nil {
					c.plane.forms += "!"
				}
				c.plane.forms += " "
			}
			if got := strings.TrimSpace(c.plane.forms); got != c.want {
				t.Errorf("the requests are %q, want %q", got, c.want)
			}
		})
	}
}
