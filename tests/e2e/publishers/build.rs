//! Compiles each publisher's services into `generated/PUBLISHER`.

use std::{error::Error, fs, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    let mut errors = Vec::new();
    for line in fs::read_to_string("publishers")?.lines() {
        let [publisher, imports, files] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("invalid publisher line: {line}").into());
        };
        let dir = Path::new("packages").join(publisher);
        let generated = Path::new("generated").join(publisher);
        fs::create_dir_all(&generated)?;
        let files: Vec<_> = files.split(',').map(|file| dir.join(file)).collect();
        let compiled = imports
            .split(',')
            .fold(outpost_build::configure().with_clients(), |builder, import| builder.include(dir.join(import)))
            .out_dir(generated)
            .tonic(|tonic| tonic.include_file("mod.rs"))
            .compile(&files);
        errors.extend(compiled.err().map(|error| format!("{publisher}: {error}")));
    }
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n").into()) }
}
