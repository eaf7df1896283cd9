fn main() -> Result<(), outpost_build::Error> {
    outpost_build::compile(&["proto/helpdesk.proto"])
}
