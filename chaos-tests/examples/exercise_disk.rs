//! Runs the file operations that it reads from standard input, one per line, and answers each with `ok` or
//! the error's number.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, Write};
use std::os::unix::fs::FileExt;
use std::thread;

fn main() -> io::Result<()> {
    for line in io::stdin().lock().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        let response = match step(&words) {
            Ok(()) => "ok".to_owned(),
            Err(error) => format!("{:?}", error.raw_os_error().unwrap_or_default()),
        };
        writeln!(io::stdout(), "{response}")?;
        io::stdout().flush()?;
    }
    Ok(())
}

fn step(words: &[&str]) -> io::Result<()> {
    match *words {
        ["write", path, text] => fs::write(path, text),
        ["append", path, text] => OpenOptions::new().append(true).open(path)?.write_all(text.as_bytes()),
        ["patch", path, at, text] => {
            let at = at.parse().map_err(io::Error::other)?;
            OpenOptions::new().write(true).open(path)?.write_all_at(text.as_bytes(), at)
        }
        ["gather", path, first, second] => {
            let mut file = OpenOptions::new().append(true).open(path)?;
            let parts = [io::IoSlice::new(first.as_bytes()), io::IoSlice::new(second.as_bytes())];
            file.write_vectored(&parts).map(drop)
        }
        ["length", path, length] => {
            let length = length.parse().map_err(io::Error::other)?;
            OpenOptions::new().write(true).open(path)?.set_len(length)
        }
        ["sync", path] => File::open(path)?.sync_all(),
        ["sync-data", path] => File::open(path)?.sync_data(),
        ["rename", from, to] => fs::rename(from, to),
        ["remove", path] => fs::remove_file(path),
        ["link", from, to] => fs::hard_link(from, to),
        ["mkdir", path] => fs::create_dir(path),
        ["copy", from, to] => fs::copy(from, to).map(drop),
        ["create-while-syncing", count] => create_while_syncing(count.parse().map_err(io::Error::other)?),
        _ => Err(io::Error::from(io::ErrorKind::InvalidInput)),
    }
}

/// Creates and removes a file again and again, while another thread syncs its folder.
fn create_while_syncing(count: usize) -> io::Result<()> {
    thread::scope(|scope| {
        let creator = scope.spawn(|| {
            (0..count).try_for_each(|_| {
                File::create("temporary")?;
                fs::remove_file("temporary")
            })
        });

        while !creator.is_finished() {
            File::open(".")?.sync_all()?;
        }
        creator.join().map_err(|_| io::Error::other("the creating thread panicked"))?
    })
}
