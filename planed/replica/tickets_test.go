package replica

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"fleet.example/fleet/planed/store/bolt"
)

func TestTicketWorksOnlyInNeighboringPeriods(t *testing.T) {
	for periods, want := range map[time.Duration]bool{-1: true, 0: true, 1: true, 2: false} {
		dir, now := t.TempDir(), time.Now()
		st, err := bolt.Open(dir+"/db", bolt.Options{Create: true})
		if err != nil {
			t.Fatal(err)
		}
		defer st.Close()

		shared, err := OpenSharedState(t.Context(), st, dir)
		if err != nil {
			t.Fatal(err)
		}

		client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{
			InsecureSkipVerify: true, ServerName: "plane", ClientSessionCache: tls.NewLRUClientSessionCache(1)}}}
		resumes := func(at time.Time) bool {
			var tickets TicketKeys
			if err := tickets.Rotate(t.Context(), shared, at); err != nil {
				t.Fatal(err)
			}

			s := httptest.NewUnstartedServer(http.NotFoundHandler())
			s.TLS = &tls.Config{}
			tickets.Configure(s.TLS)

			s.StartTLS()
			defer s.Close()

			resp, err := client.Get(s.URL)
			if err != nil {
				t.Fatal(err)
			}

			resp.Body.Close()
			return resp.TLS.DidResume
		}

		resumes(now)
		if got := resumes(now.Add(periods * ticketPeriod)); got != want {
			t.Errorf("after %d periods, another replica resumes the session: %v", periods, got)
		}
	}
}
