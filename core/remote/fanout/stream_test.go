package fanout

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestLinesOfMachinesDoNotMix(t *testing.T) {
	line := strings.Repeat("x", 100)
	u := &use{spec: CommandSpec{StreamsOutput: true}, machines: machines(8), do: func(_ context.Context, o *MachineCall) (Outcome, error) {
		for range 200 {
			for _, part := range []string{o.Name, line[:50], line[50:] + "\n"} { // write each line in pieces, as it arrives over a network
				if _, err := io.WriteString(o.RawOut, part); err != nil {
					return Outcome{}, err
				}
			}
		}
		_, err := io.WriteString(o.RawErr, "no line break")
		return Outcome{}, err
	}}

	out, errOut, exit := u.run(t, "--all")
	if exit != 0 || strings.Count(out, "\n") != 1600 || strings.Count(errOut, ": no line break\n") != 8 {
		t.Errorf("exit %d, %d lines: %s", exit, strings.Count(out, "\n"), errOut)
	}

	for l := range strings.Lines(out) {
		name, rest, _ := strings.Cut(l, ": ")
		if rest != name+line+"\n" {
			t.Fatalf("line: got %q, want one machine's complete line", l)
		}
	}
}

func TestOutputIsPrintedAsJSONLines(t *testing.T) {
	u := &use{spec: CommandSpec{StreamsOutput: true, FailureExitCode: fault.ExecFailure}, machines: machines(2), do: func(_ context.Context, o *MachineCall) (Outcome, error) {
		if o.Name == "box-1" {
			return Outcome{}, fault.New(fault.NotFound, "no_destination", "no SSH destination is known for box-1").WithHint("fleet host link box-1 HOST")
		}
		io.WriteString(o.RawOut, "one\ntwo <&> \u2028\n")
		io.WriteString(o.RawErr, "to stderr\n")
		o.RawOut.Write([]byte{0xff, 0, '\n', 'e', 'n', 'd'})
		o.Notef("a notice")
		return Outcome{ExitCode: 7}, nil
	}}

	out, errOut, exit := u.run(t, "--all --jsonl --parallel 1")
	if exit != fault.Partial || errOut != "box-0: a notice\n" {
		t.Errorf("exit %d: %s", exit, errOut)
	}

	golden.Text(t, "outputs-jsonl", out)
	// For a single machine, the output has the same lines but no summary.
	u.machines = u.machines[:1]

	one, errOut, exit := u.run(t, "box-0 --jsonl")
	if exit != 7 || errOut != "a notice\n" || one != strings.SplitAfter(out, `"exit":7,"error":null,`+endOfFirst)[0] {
		t.Errorf("exit %d: %s%s", exit, one, errOut)
	}
}

// A long line is split between two characters, never inside a character.
func TestLongLineIsSplit(t *testing.T) {
	var got bytes.Buffer
	l := &lineBuffer{renderLine: jsonRenderer(lookup.Machine{ID: "m_x"}, wire.StreamStdout, false), out: &got}
	text := strings.Repeat("äöü€𝄞", 30_000)
	for i := 0; i < len(text); i += 1000 {
		l.Write([]byte(text[i:min(i+1000, len(text))]))
		if len(l.partialLine) >= maxLine {
			t.Fatalf("%d bytes of a line are kept, want less than %d", len(l.partialLine), maxLine)
		}
	}

	l.Flush()
	all := ""
	for line := range strings.Lines(got.String()) {
		var o wire.OutputLine
		if err := json.Unmarshal([]byte(line), &o); err != nil || o.DataB64 != nil || len(o.Data) > maxLine {
			t.Fatalf("json.Unmarshal: got error %v, line %.80s; want no DataB64, len(o.Data) at most %v and no error", err, line, maxLine)
		}
		all += o.Data
	}

	if all != text {
		t.Error("the parts are not the whole")
	}
}

// The output has all bytes of the input, no matter how many bytes each write has.
func FuzzOutputsKeepEveryByte(f *testing.F) {
	f.Add([]byte("a\nb\xff\n\x00c"), 2)
	f.Add([]byte("€€€\n"), 1)
	f.Add(bytes.Repeat([]byte("long\xe2\x82\xac"), 20_000), 70_000)

	f.Fuzz(func(t *testing.T, data []byte, step int) {
		if step < 1 {
			return
		}

		var got, human bytes.Buffer
		l := &lineBuffer{renderLine: jsonRenderer(lookup.Machine{ID: "m_x"}, wire.StreamStdout, false), out: &got}
		h := &lineBuffer{renderLine: prefixRenderer("m"), out: &human}
		for rest := data; len(rest) > 0; {
			n := min(step, len(rest))
			for _, w := range []*lineBuffer{l, h} {
				if k, err := w.Write(rest[:n]); k != n || err != nil {
					t.Fatalf("Write: got %v, error %v; want everything written", k, err)
				}
			}
			rest = rest[n:]
		}

		l.Flush()
		h.Flush()
		var all []byte
		for line := range bytes.Lines(got.Bytes()) {
			var o wire.OutputLine
			if err := json.Unmarshal(line, &o); err != nil || (o.Data == "") == (o.DataB64 == nil) {
				t.Fatalf("output record: got error %v, line %q; want exactly one of data and data_b64", err, string(line))
			}
			all = append(append(all, o.Data...), o.DataB64...)
		}

		if !bytes.Equal(all, data) {
			t.Errorf("the output is %q, want %q", all, data)
		}

		for line := range bytes.Lines(human.Bytes()) {
			if !bytes.HasPrefix(line, []byte("m: ")) || line[len(line)-1] != '\n' {
				t.Fatalf("line: got %q, want the machine's prefix and a final newline", line)
			}
		}
	})
}
