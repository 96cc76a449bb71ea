// Command testrun runs go test, and prints what a person needs to know about the run: the time of each package with
// its slowest tests, the output of the tests that failed, the skipped tests with their reasons, and the counts.
//
//	go run ./contrib/test/testrun [-leave FILE | -resume FILE] [-passed FILE] -- [FLAGS OF GO TEST] [PACKAGE...]
//
// With -leave, it writes the tests that tier.Slow has skipped to FILE. With -resume, it runs the tests in FILE, and
// takes no packages. With -passed, it writes the tests that have passed with all of their subtests.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"time"
)

func main() {
	leave := flag.String("leave", "", "write the tests that are left to make test-all to `FILE`")
	resume := flag.String("resume", "", "run the tests in `FILE`")
	passed := flag.String("passed", "", "write the tests that have passed completely to `FILE`")
	flag.Parse()
	if err := runTests(*leave, *resume, *passed, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(1)
	}
}

func runTests(leave, resume, passed string, args []string) error {
	began := time.Now()
	r := newReport(os.Stdout)
	var due []test
	if resume != "" {
		var err error
		if due, err = readTests(resume); err != nil {
			return err
		}
		args = append(args, selecting(due)...)
	}
	err := goTest(args, r)
	err = errors.Join(err, r.checkEnded(due))
	if leave != "" {
		err = errors.Join(err, writeTests(leave, r.leftSlowestFirst()))
	}
	if passed != "" {
		err = errors.Join(err, writeTests(passed, r.complete))
	}
	r.summary(time.Since(began))
	return err
}

func goTest(args []string, r *report) error {
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	err = r.read(out)
	return errors.Join(err, cmd.Wait())
}
