// Asks the hub again and again who it is, with no settings of its own, like whoami.py.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"messagehub"
)

func main() {
	hub, err := messagehub.NewClient(messagehub.Config{Service: "whoami", Timeout: time.Second})
	if err != nil {
		log.Fatal(err)
	}

	for range time.Tick(50 * time.Millisecond) {
		var session struct{ Subject string }
		if err := hub.Call(context.Background(), "GET", "/session", nil, &session); err != nil {
			fmt.Println("failed:", err)
		} else {
			fmt.Println("subject:", session.Subject)
		}
	}
}
