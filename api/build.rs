//! Unpacks the files of Swagger UI that `/docs` serves.

use std::error::Error;
use std::fs::File;
use std::io::{Cursor, copy};
use std::path::PathBuf;

use utoipa_swagger_ui_vendored::SWAGGER_UI_VENDORED;
use zip::ZipArchive;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let folder = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut archive = ZipArchive::new(Cursor::new(SWAGGER_UI_VENDORED))?;
    for index in 0..archive.len() {
        let mut file = archive.by_index(index)?;
        let Some(path) = file.enclosed_name().filter(|_| file.is_file()) else { continue };
        if let [_version, dist, name] = path.iter().collect::<Vec<_>>()[..]
            && dist == "dist"
        {
            copy(&mut file, &mut File::create(folder.join(name))?)?;
        }
    }
    Ok(())
}
