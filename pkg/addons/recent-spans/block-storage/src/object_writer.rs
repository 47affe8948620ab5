//! Writes an object of any size with bounded memory: a small one with one request, a large one by multipart upload.

use std::io::{self, Write};

use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt as _};
use tokio::runtime::Handle;

/// The size of each part but the last, in bytes. Most stores need at least 5 MiB:
/// <https://docs.rs/object_store/0.14.2/object_store/trait.MultipartUpload.html>
const PART_BYTES: usize = 8 << 20;

/// An object that becomes visible with [`Self::finish`]. It blocks, so only jobs may use it.
pub(crate) struct ObjectWriter<'a> {
    store: &'a dyn ObjectStore,
    name: Path,
    part: Vec<u8>,
    upload: Option<Box<dyn MultipartUpload>>,
}

impl<'a> ObjectWriter<'a> {
    pub(crate) fn new(store: &'a dyn ObjectStore, name: Path) -> Self {
        Self {
            store,
            name,
            part: Vec::new(),
            upload: None,
        }
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.send_part()?;
        if let Some(upload) = &mut self.upload {
            wait(upload.complete())?;
        }
        // Otherwise `drop` would abort the upload.
        self.upload = None;
        Ok(())
    }

    fn send_part(&mut self) -> io::Result<()> {
        let part = std::mem::take(&mut self.part);
        let capacity = part.capacity();
        let sent = match &mut self.upload {
            Some(upload) => wait(upload.put_part(part.into())),
            None => wait(self.store.put(&self.name, part.into())).map(drop),
        };
        // The request has freed the part, which the scheduler does not see.
        scheduler::disown(capacity);
        sent
    }
}

impl Write for ObjectWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full part waits for more bytes, so that `finish` never sends an empty last part.
        if self.part.len() == PART_BYTES {
            if self.upload.is_none() {
                self.upload = Some(wait(self.store.put_multipart(&self.name))?);
            }
            self.send_part()?;
        }
        let bytes = bytes.get(..PART_BYTES - self.part.len()).unwrap_or(bytes);
        let capacity = (self.part.len() + bytes.len()).next_power_of_two();
        scheduler::reserve(capacity.saturating_sub(self.part.capacity()))
            .map_err(io::Error::other)?;
        self.part.reserve_exact(capacity - self.part.len());
        self.part.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for ObjectWriter<'_> {
    fn drop(&mut self) {
        // A bucket keeps the parts of an unfinished upload. A stopped job cannot wait for their removal.
        if let Some(mut upload) = self.upload.take() {
            Handle::current().spawn(async move { upload.abort().await });
        }
    }
}

fn wait<T>(request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
    scheduler::wait(request)
        .map_err(io::Error::other)?
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn objects_of_any_size_appear_whole_and_need_one_part_of_memory() {
        for size in [100, PART_BYTES, 2 * PART_BYTES + 1] {
            let (store, name) = (InMemory::new(), Path::from("object"));
            let content = &b"seven b".repeat(size / 7 + 1)[..size];
            let mut writer = ObjectWriter::new(&store, name.clone());
            for chunk in content.chunks(3_000_000) {
                writer.write_all(chunk).unwrap();
                assert!(writer.part.capacity() <= PART_BYTES);
            }
            assert!(store.head(&name).await.is_err());
            writer.finish().unwrap();
            assert!(store.get(&name).await.unwrap().bytes().await.unwrap() == content);
        }
    }
}
