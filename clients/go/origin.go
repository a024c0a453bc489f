package messagehub

import (
	"fmt"
	"os"
	"path"
	"runtime"
	"strings"
)

// bug tells the hub where a handler has failed. The error's text may have secrets, so that stays in the log.
func bug(what, line string) outcome {
	reason := what + " at " + line
	if host, err := os.Hostname(); err == nil {
		reason += " on " + host
	}
	return outcome{failure: &failure{kind: kindError, reason: reason}}
}

// registrationLine is the line that has called Handle. It stands in for that of an error, which has no stack.
func registrationLine() string {
	_, file, line, _ := runtime.Caller(2)
	return fmt.Sprintf("%s:%d", path.Base(file), line)
}

// panicLine must be called by the deferred function that recovers.
func panicLine() string {
	const ownFrames = 3 // runtime.Callers, panicLine and its caller
	callers := make([]uintptr, 32)
	frames := runtime.CallersFrames(callers[:runtime.Callers(ownFrames, callers)])

	for {
		frame, more := frames.Next()
		isRuntime := strings.HasPrefix(frame.Function, "runtime.") || strings.HasPrefix(frame.Function, "internal/")
		if !isRuntime || !more {
			return fmt.Sprintf("%s:%d", path.Base(frame.File), frame.Line)
		}
	}
}
