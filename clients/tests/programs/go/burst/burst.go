// Sends numbers from eight workers until the file `stop` exists, like burst.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"messagehub"
)

var numbers atomic.Int64

func work(hub *messagehub.Client) {
	for {
		if _, err := os.Stat("stop"); err == nil {
			return
		}

		number := numbers.Add(1)
		id, err := hub.Send(context.Background(), os.Getenv("SERVICE"), "number", number)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("sent", number, id)
	}
}

func main() {
	hub, err := messagehub.NewClient(messagehub.Config{Service: "burst", Timeout: 2 * time.Minute})
	if err != nil {
		log.Fatal(err)
	}

	var workers sync.WaitGroup
	for range 8 {
		workers.Add(1)
		go func() {
			defer workers.Done()
			work(hub)
		}()
	}
	workers.Wait()
}
