package planeclient

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyListsMayBeCompressed(t *testing.T) {
	c := client(t, func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Accept-Encoding"); got != "identity" {
			t.Errorf("the request accepts the encoding %q", got)
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		fmt.Fprintf(z, `{"schema":%q,"machines":[]}`, wire.SchemaMachines)
		z.Close()
	})

	_, err := c.Whoami(t.Context())
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable || !strings.Contains(f.Msg, "compressed") {
		t.Errorf(`Whoami: got %v, want a fault with exit fault.Unreachable and message containing "compressed"`, err)
	}
}

func TestLimitsCountTheUnpackedList(t *testing.T) {
	for size, want := range map[int]string{10: "", 2 * maxRowBytes: wire.CodeTooLarge} {
		c := client(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Content-Encoding", "gzip")
			z := gzip.NewWriter(w)
			fmt.Fprintf(z, `{"schema":%q,"padding":%q,"machines":[]}`, wire.SchemaMachines, strings.Repeat("a", size))
			z.Close()
		})
		if _, err := c.Machines(t.Context(), wire.MachineFilter{}); fault.CodeOf(err) != want {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

// pages answers every request with audit entries that have the given sequence numbers. After ten requests it sends no
// more entries, so that the test ends even if the client accepts repeated numbers.
func pages(numbers ...uint64) http.HandlerFunc {
	requests := 0
	return func(w http.ResponseWriter, _ *http.Request) {
		a := wire.Audit{Schema: wire.SchemaAudit, Head: wire.AuditHead{Seq: 1 << 40}}
		if requests++; requests <= 10 {
			for _, n := range numbers {
				a.Entries = append(a.Entries, wire.AuditEntry{Seq: n})
			}
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(a)
	}
}

func upTo(n uint64) (numbers []uint64) {
	for i := range n {
		numbers = append(numbers, i+1)
	}
	return numbers
}

func TestAuditLogMustMakeProgress(t *testing.T) {
	for name, numbers := range map[string][]uint64{
		"a repeated page":  upTo(auditPageSize),
		"a repeated entry": {1, 1},
		"a falling number": {2, 1},
		"an endless page":  upTo(auditPageSize + 1),
	} {
		a, err := client(t, pages(numbers...)).Audit(t.Context(), AuditFilter{})
		if f := fault.Of(err); f == nil || f.Code != "audit_broken" {
			t.Errorf("%s: %d entries, %v", name, len(a.Entries), err)
		}
	}
}

func TestListThatEndsEarlyIsCutOff(t *testing.T) {
	body := fmt.Sprintf(`{"schema":%q,"machines":[{"id":%[2]q}, {"id":%[2]q}],"later":true}`, wire.SchemaMachines, oneID)
	c := client(t, nil)
	for size := range len(body) + 1 {
		resp := &http.Response{Body: io.NopCloser(strings.NewReader(body[:size]))}
		err := c.readRows(t.Context(), resp, "machines", new(wire.Machines), func(wire.Machine, int) error { return nil })
		if isWhole := size == len(body); isWhole != (err == nil) || (err != nil && !strings.Contains(err.Error(), "cut off")) {
			t.Errorf("%s: got %v", body[:size], err)
		}
	}
}

func TestLongRowsAreRefused(t *testing.T) {
	c := client(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"schema":%q,"machines":[{"id":%q},{"id":"%s"}]}`, wire.SchemaMachines, oneID, strings.Repeat("x", 2*maxRowBytes))
	})
	n := 0
	err := c.fetchRows(t.Context(), wire.PathMachines, "machines", new(wire.Machines), func(wire.Machine, int) error { n++; return nil })
	if f := fault.Of(err); f == nil || f.Code != wire.CodeTooLarge || n != 1 {
		t.Errorf("%d rows, %v", n, err)
	}
}

func TestListThatNeedsTooMuchMemoryIsRefused(t *testing.T) {
	if f := fault.Of(checkListMemory(maxListBytes+1, "use --since")); f == nil || f.Code != wire.CodeTooLarge || f.Hint != "use --since" {
		t.Errorf(`checkMemory(maxListBytes + 1, "use --since"): got %+v, want a fault with code wire.CodeTooLarge and hint "use --since"`, f)
	}
	if err := checkListMemory(maxListBytes, ""); err != nil {
		t.Error(err)
	}
}

// answering is a transport that always returns the same JSON.
type answering []byte

func (a answering) RoundTrip(r *http.Request) (*http.Response, error) {
	header := http.Header{"Content-Type": {"application/json"}, wire.HeaderLevel: {wire.CurrentLevel.String()}}
	return &http.Response{StatusCode: 200, Header: header, Body: io.NopCloser(bytes.NewReader(a)), Request: r}, nil
}

// FuzzRows checks that fetchRows() returns the same result as json.Unmarshal.
func FuzzRows(f *testing.F) {
	head := `{"schema":"` + wire.SchemaMachines + `",`
	for _, s := range []string{
		head + `"machines":[{"id":"` + oneID + `"},{"id":"` + otherID + `"}]}`, head + `"machines":null}`, head + `"machines":{}}`, head + `"machines":[1]}`,
		head + `"machines":[{}],"machines":[{}]}`, `{"machines":[{}],` + head[1:] + `"x":1}`, `[]`, `{}`, head, head + `"machines":[{}`, "",
		head + `"machines" : [ {"name":"\\\"]},"} , {} ] }`, head + `"machines":[{},]}`, head + `"machines":[{]]}`, head + `null:1}`, head + `"machines":nul}`,
		head + `"machines":[{"NAME":"a","owner":"b","owner":"\ud800` + "\xff" + `","labels":{"a":"1"},"labels":{"b":null},"agent":null,"last_check":null}]}`,
	} {
		f.Add([]byte(s))
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		c := &Client{url: "https://plane", http: &http.Client{Transport: answering(b)}}
		var got []wire.Machine
		var m wire.Machines
		err := c.fetchRows(t.Context(), wire.PathMachines, "machines", &m, func(m wire.Machine, _ int) error { got = append(got, m); return nil })
		if err != nil {
			return
		}

		var want wire.Machines
		if err := json.NewDecoder(bytes.NewReader(b)).Decode(&want); err != nil {
			t.Fatalf("%q is accepted, but %v", b, err)
		}
		if m.Schema != want.Schema || bytes.Count(bytes.ToLower(b), []byte(`machines"`)) == 1 &&
			len(want.Machines)+len(got) > 0 && !reflect.DeepEqual(got, want.Machines) {
			t.Errorf("%q: got %+v, want %+v", b, got, want.Machines)
		}
	})
}
