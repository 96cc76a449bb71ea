package follow

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// shelf is a depot and a plane for one order that has two objects of output.
type shelf struct {
	Plane
	t        *testing.T
	key      *depot.AgeKey
	audience string
	record   wire.OrderRecord
	objects  map[int][]byte
	later    map[int][]byte // if set, it replaces the objects after the first one was read
	lateBy   time.Duration  // the order runs for this long, and its second object comes at the end
	failure  error          // if set, the answer of the first ten minutes
	began    time.Time
	recorded machinekey.Public // the machine's key, as far as the reader knows it
}

func newShelf(t *testing.T) *shelf {
	key, err := depot.NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}
	s := &shelf{t: t, key: key, audience: strings.Repeat("ab", 32), began: time.Now()}
	s.record = wire.OrderRecord{Machine: "m", ID: "o", State: wire.OrderDone, ExpiresAt: wire.Time{Time: time.Unix(1000, 0)}}
	s.objects = map[int][]byte{0: s.seal(s.slot(), 0, 0, "one "), 1: s.seal(s.slot(), 1, 4, "two")}
	return s
}

func (s *shelf) slot() depot.Slot { return depot.SlotOf(s.audience, "m", "o", time.Unix(1000, 0)) }

func (s *shelf) seal(slot depot.Slot, number int, offset int64, text string) []byte {
	part := depot.OutputPart{Offset: offset}
	part.Add(false, []byte(text))
	data, err := depot.Object{Slot: slot, Stream: depot.StreamOutput, SequenceNumber: number}.Seal([]string{s.key.PublicKey()}, part.Encode(), number == 1)
	if err != nil {
		s.t.Fatal(err)
	}
	return data
}

func (s *shelf) Get(_ context.Context, o depot.Object) ([]byte, error) {
	if s.failure != nil && time.Since(s.began) < 10*time.Minute {
		return nil, s.failure
	}
	if s.later != nil && o.SequenceNumber > 0 {
		s.objects = s.later
	}
	if s.objects[o.SequenceNumber] == nil || o.SequenceNumber > 0 && time.Since(s.began) < s.lateBy {
		return nil, depot.ErrObjectNotFound
	}
	return s.objects[o.SequenceNumber], nil
}

func (s *shelf) Order(context.Context, string, string) (wire.OrderRecord, error) {
	record := s.record
	if time.Since(s.began) < s.lateBy {
		record.State = wire.OrderRunning
	}
	return record, nil
}

func (s *shelf) reader() *DepotReader {
	address := func(string) (localstate.AudienceKeyRecord, error) {
		return localstate.AudienceKeyRecord{Value: s.audience + "." + s.key.PublicKey()}, nil
	}
	d := &DepotReader{Storage: s, DecryptionKey: s.key, Plane: s, LookupAudienceKey: address}
	d.LookupSigningKey = func(_, _, _ string) (machinekey.Public, error) { return s.recorded, nil }
	return d
}

func (s *shelf) print(from int64) (printed string, err error) {
	var out strings.Builder
	call := &command.Call{Stdout: command.NewText(&out), Stderr: command.NewText(&out), Getenv: func(string) string { return "" }}
	one := fanout.NewMachineCall(factory.CallOf(call), lookup.Machine{ID: "m"})
	err = s.reader().printOutputFrom(s.t.Context(), one, "o", from)
	return out.String(), err
}

func TestHostileDepotCanOnlyWithhold(t *testing.T) {
	replaceSecond := func(audience, machine, order string, expires int64) func(*shelf) {
		return func(s *shelf) {
			slot := depot.SlotOf(strings.Repeat(audience, 32), machine, order, time.Unix(expires, 0))
			s.objects[1] = s.seal(slot, 1, 4, "evil")
		}
	}

	for name, c := range map[string]struct {
		change  func(*shelf)
		printed string
		err     error
	}{
		"honest":                {func(*shelf) {}, "one two", nil},
		"flips a bit":           {func(s *shelf) { s.objects[1][100] ^= 1 }, "one ", depot.ErrForged},
		"cuts an object":        {func(s *shelf) { s.objects[1] = s.objects[1][:10] }, "one ", depot.ErrForged},
		"skips an object":       {func(s *shelf) { s.objects[0] = s.objects[1] }, "", depot.ErrForged},
		"repeats an object":     {func(s *shelf) { s.objects[1] = s.objects[0] }, "one ", depot.ErrForged},
		"seals for the reader":  {replaceSecond("cd", "m", "o", 1000), "one ", depot.ErrForged},
		"swaps machines":        {replaceSecond("ab", "other", "o", 1000), "one ", depot.ErrForged},
		"swaps orders":          {replaceSecond("ab", "m", "other", 1000), "one ", depot.ErrForged},
		"replays an earlier ID": {replaceSecond("ab", "m", "o", 500), "one ", depot.ErrForged},
		"withholds the end":     {func(s *shelf) { delete(s.objects, 1) }, "one ", ErrNotUploaded},
		"withholds everything":  {func(s *shelf) { clear(s.objects) }, "", ErrNotUploaded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newShelf(t)
				c.change(s)
				if printed, err := s.print(0); printed != c.printed || !errors.Is(err, c.err) {
					t.Errorf("want %q, %v; got %q, %v", c.printed, c.err, printed, err)
				}
			})
		})
	}
}

func TestUnsignedOutputIsRefusedOnceKeyIsRecorded(t *testing.T) { // R39
	s := newShelf(t)
	key, err := machinekey.Derive(secret.FromString("seed"), s.audience)
	if err != nil {
		t.Fatal(err)
	}

	s.recorded = key.Public()
	var part depot.OutputPart
	part.Add(false, []byte("one "))
	first := depot.Object{Slot: s.slot(), Stream: depot.StreamOutput}
	s.objects[0], _ = first.SealSigned(depot.MachineSigner{Machine: "m", Key: key}, []string{s.key.PublicKey()}, part.Encode(), false)
	if printed, err := s.print(0); printed != "one " || !errors.Is(err, depot.ErrUnsigned) {
		t.Errorf("got %q, %v", printed, err)
	}
}

func TestDepotFollowsQuietOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t)
		s.lateBy = 10 * time.Minute
		if printed, err := s.print(0); printed != "one two" || err != nil {
			t.Errorf("got %q, %v", printed, err)
		}
	})
}

func TestDepotContinuesAtOffsetAndNamesGap(t *testing.T) {
	s := newShelf(t)
	s.objects[1] = s.seal(s.slot(), 1, 10, "end")
	printed, err := s.print(2)
	if !strings.HasPrefix(printed, "e fleet: 6 bytes of output are missing") || !strings.HasSuffix(printed, "\nend") || err != nil {
		t.Errorf("got %q, %v", printed, err)
	}
}

func TestOutputForAnotherComputerIsNamed(t *testing.T) {
	s := newShelf(t)
	s.key = newShelf(t).key
	if _, err := s.print(0); !errors.Is(err, depot.ErrNotRecipient) {
		t.Errorf("got %v", err)
	}
}

func TestReaderContinuesInReplacedOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t)
		var part depot.OutputPart
		part.Add(false, []byte("one two"))
		whole, err := depot.Object{Slot: s.slot(), Stream: depot.StreamOutput}.Seal([]string{s.key.PublicKey()}, part.Encode(), true)
		if err != nil {
			t.Fatal(err)
		}
		s.later = map[int][]byte{0: whole}
		if printed, err := s.print(0); printed != "one two" || err != nil {
			t.Errorf("got %q, %v", printed, err)
		}
	})
}

// uploadingShelf reports an upload in progress until shelf.lateBy has passed.
type uploadingShelf struct {
	*shelf
	polls int
}

func (s *uploadingShelf) Get(_ context.Context, o depot.Object) ([]byte, error) {
	s.polls++
	if time.Since(s.began) < s.lateBy {
		return nil, depot.ErrUploadInProgress
	}
	return o.Seal([]string{s.key.PublicKey()}, []byte("piece"), true)
}

func TestPollsOftenOnlyWhileUploadMayBeFast(t *testing.T) {
	for _, c := range []struct {
		name           string
		upload, maxLag time.Duration
		maxPolls       int
	}{
		{"a fast link", 800 * time.Millisecond, 25 * time.Millisecond, 40},
		{"a slow link", time.Minute, 500 * time.Millisecond, 210},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &uploadingShelf{shelf: newShelf(t)}
				s.lateBy = c.upload
				reader := s.reader()
				reader.Storage = s
				archive, err := reader.OpenFetchedFiles(t.Context(), "m", "o", 0)
				if err != nil {
					t.Fatal(err)
				}
				defer archive.Close()

				_, err = io.ReadAll(archive)
				if lag := time.Since(s.began) - c.upload; err != nil || lag > c.maxLag || s.polls > c.maxPolls {
					t.Errorf("got %v with a lag of %v after %d polls, want at most %v and %d", err, lag, s.polls, c.maxLag, c.maxPolls)
				}
			})
		})
	}
}
