package s3

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const (
	accessKey = "GK0123456789abcdef01234567" // Garage wants this form
	secretKey = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
)

// openBehindTLS returns a bucket of the handler. "more" has the names and values of further variables.
func openBehindTLS(t testing.TB, handler http.Handler, name string, more ...string) *Bucket {
	server := httptest.NewTLSServer(handler)
	t.Cleanup(server.Close)
	variables := map[string]string{"AWS_ACCESS_KEY_ID": accessKey, "AWS_SECRET_ACCESS_KEY": secretKey}
	for i := 0; i < len(more); i += 2 {
		variables[more[i]] = more[i+1]
	}
	location := depot.Location{URL: server.URL, Pin: depot.PinOf(server.Certificate()), Bucket: name, Prefix: "fleet", Region: "us-east-1"}
	b, err := Open(location, depot.Route{}, func(name string) string { return variables[name] })
	must(t, err)
	t.Cleanup(b.Close)
	return b
}

// standIn is a store that refuses POST and checks no signature.
type standIn struct {
	mu       sync.Mutex
	objects  map[string][]byte
	failures []int  // the statuses of the next answers
	code     string // of these answers
	post     int    // the status for POST
}

func newStandIn(failures ...int) *standIn {
	return &standIn{objects: map[string][]byte{}, failures: failures, post: http.StatusNotImplemented}
}

func (s *standIn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()

	refuse := func(status int, code string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>the server&apos;s words</Message><StringToSign>signed</StringToSign></Error>", code)
	}

	switch data, has := s.objects[r.URL.Path]; {
	case len(s.failures) > 0:
		refuse(s.failures[0], cmp.Or(s.code, "Refused"))
		s.failures = s.failures[1:]
	case !strings.HasPrefix(r.URL.Path, "/bucket/"):
		refuse(http.StatusNotFound, "NoSuchBucket")
	case r.Method == http.MethodPost:
		refuse(s.post, "NotImplemented")
	case r.Method == http.MethodPut:
		s.objects[r.URL.Path], _ = io.ReadAll(r.Body)
	case has:
		w.Write(data)
	default:
		refuse(http.StatusNotFound, "NoSuchKey")
	}
}

func newObject() depot.Object {
	return depot.Object{Slot: depot.RandomSlot(), Stream: depot.StreamOutput}
}

func TestMissingBucketIsNoMissingObject(t *testing.T) {
	_, err := openBehindTLS(t, newStandIn(), "typo").Reserve(t.Context(), depot.ReserveOptions{Until: time.Now().Add(time.Hour)})
	if err == nil || err.Error() != "the depot refused the request: NoSuchBucket: the server's words (status 404)" {
		t.Errorf("want the code and the message, got %v", err)
	}
}

func TestBusyBucketIsAskedAgain(t *testing.T) {
	t.Parallel()
	if _, err := openBehindTLS(t, newStandIn(429, 500, 503), "bucket").Get(t.Context(), newObject()); !errors.Is(err, depot.ErrObjectNotFound) {
		t.Errorf("want the fourth answer, got %v", err)
	}
	if _, err := openBehindTLS(t, newStandIn(403), "bucket").Get(t.Context(), newObject()); !errors.As(err, new(*depot.Refusal)) {
		t.Errorf("want the first answer, got %v", err)
	}
}

func TestPassingRefusalsAreRepeated(t *testing.T) {
	t.Parallel()
	for code, c := range map[string]struct {
		status   int
		repeated bool
	}{
		"RequestTimeout": {400, true}, "ConditionalRequestConflict": {409, true}, "Throttling": {400, true}, "Cut": {499, true},
		"ExpiredToken": {400, false}, "AccessDenied": {403, false},
	} {
		open := func() *Bucket {
			store := newStandIn(c.status)
			store.code = code
			return openBehindTLS(t, store, "bucket")
		}
		_, readErr := open().Get(t.Context(), newObject())
		_, writeErr := open().PutPresigned(t.Context(), "/bucket/object", nil, []byte("x"))
		if errors.Is(readErr, depot.ErrObjectNotFound) != c.repeated || (writeErr == nil) != c.repeated {
			t.Errorf("%s: reading gives %v, and writing %v", code, readErr, writeErr)
		}
	}
}

func TestReservationEndsWithSessionToken(t *testing.T) {
	need := depot.ReserveOptions{Until: time.Now().Add(maxURLLifetime), NeedsFullLifetime: true}
	if _, err := openBehindTLS(t, newStandIn(), "bucket", "AWS_SESSION_TOKEN", "t").Reserve(t.Context(), need); err == nil {
		t.Error("files depend on a token whose end is unknown")
	}

	end := time.Now().Add(time.Hour).Truncate(time.Second)
	b := openBehindTLS(t, newStandIn(), "bucket", "AWS_SESSION_TOKEN", "t", "AWS_CREDENTIAL_EXPIRATION", end.Format(time.RFC3339))
	reserved, err := b.Reserve(t.Context(), need)
	must(t, err)

	grant, err := reserved.Grant(depot.RandomSlot())
	if err != nil || !reserved.Until().Equal(end) || grant.S3Form.Fields["x-amz-security-token"] != "t" {
		t.Errorf("want a grant with the token until %v, got %v, %v", end, reserved.Until(), err)
	}
}

func TestProbeFindsPresignedPut(t *testing.T) {
	t.Parallel()
	store := newStandIn()
	if uploads, err := openBehindTLS(t, store, "bucket").ProbeUploadMethod(t.Context()); uploads != UploadByPut || err != nil {
		t.Errorf("want PUT, got %q, %v", uploads, err)
	}
	store = newStandIn()
	store.post = http.StatusServiceUnavailable
	if _, err := openBehindTLS(t, store, "bucket").ProbeUploadMethod(t.Context()); err == nil {
		t.Error("a failure that may pass has decided how machines upload")
	}
}
