package api

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// slowReader is a client that reads its answer only after resume is closed.
type slowReader struct {
	*httptest.ResponseRecorder
	resume chan struct{}
}

func (s slowReader) Write(b []byte) (int, error) {
	<-s.resume
	return s.ResponseRecorder.Write(b)
}

// noticed is a reader that records whether anybody has read from it.
type noticed struct {
	io.Reader
	read bool
}

func (n *noticed) Read(b []byte) (int, error) {
	n.read = true
	return n.Reader.Read(b)
}

func TestSlowReadersOfOnePersonBlockNobodyElse(t *testing.T) { // R19
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
		get := func(token string, to http.ResponseWriter) {
			r := httptest.NewRequest("GET", wire.PathMachines, nil)
			r.Header.Set("Authorization", "Bearer "+token)
			w.h.ServeHTTP(to, r)
		}

		var readers sync.WaitGroup
		resume := make(chan struct{})
		slow := make([]slowReader, w.api.MaxConcurrentPerClass)
		for i := range slow {
			slow[i] = slowReader{httptest.NewRecorder(), resume}
			readers.Go(func() { get(w.creds["token:all"], slow[i]) })
		}

		synctest.Wait()
		if rec := w.checkIn(w.id, w.key, "instance=a; seq=1", "{}"); rec.Code != http.StatusOK {
			t.Errorf("the check of a machine gets %d", rec.Code)
		}

		for _, who := range []string{"owner", "member"} { // the token belongs to the owner
			if rec := w.do("GET", wire.PathMachines, w.creds[who], ""); rec.Code != http.StatusOK {
				t.Errorf("the %s gets %d", who, rec.Code)
			}
		}

		// A thief uses up all slots of a stolen session. The person must still be able to end this
		// session.
		for range w.api.MaxConcurrentPerClass {
			readers.Go(func() { get(w.creds["member"], slowReader{httptest.NewRecorder(), resume}) })
		}

		synctest.Wait()
		if rec := w.do("POST", wire.PathLogout, w.creds["member"], ""); rec.Code != http.StatusOK {
			t.Errorf("a logout gets %d", rec.Code)
		}

		// The plane must not read the body of a waiting request, because the body would need memory.
		body := &noticed{Reader: strings.NewReader(`{"kind":"rotate"}`)}
		readers.Go(func() {
			r := httptest.NewRequest("POST", wire.PathMachines+"/"+w.id+"/requests", body)
			r.Header.Set("Authorization", "Bearer "+w.creds["token:all"])
			w.h.ServeHTTP(httptest.NewRecorder(), r)
		})

		synctest.Wait()
		if body.read {
			t.Error("the body of a waiting request was read")
		}

		close(resume)
		readers.Wait()
		for _, s := range slow {
			if s.Code != http.StatusOK {
				t.Fatalf("a slow reader gets %d", s.Code)
			}
		}
	})
}
